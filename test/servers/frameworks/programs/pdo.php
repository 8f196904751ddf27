<?php
$driver = getenv("DB_PROTOCOL") === "postgres" ? "pgsql" : "mysql";
$pdo = new PDO("$driver:host=127.0.0.1;port=" . getenv("DB_PORT") . ";dbname=app", getenv("DB_USER"), getenv("DB_PASSWORD"));
$pdo->exec(getenv("SET_TENANT"));
$insert = $pdo->prepare("INSERT INTO orders (item) VALUES (:item)");

while ($item = trim(fgets(STDIN))) {
    $pdo->beginTransaction();
    for ($n = 0; $n < 6; $n++) $insert->execute(["item" => $item]);
    $pdo->commit();
    // On PostgreSQL this deallocates the statement of the last round.
    $count = $pdo->prepare("SELECT count(*) FROM orders WHERE item = ?");
    $count->execute([$item]);
    echo $pdo->query(getenv("FACTS"))->fetchColumn(), "\t", $count->fetchColumn(), "\n";
}
