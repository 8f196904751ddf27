import java.io.*;
import java.sql.*;

class Jdbc {
  public static void main(String[] arguments) throws Exception {
    var env = System.getenv();
    String scheme = env.get("DB_PROTOCOL").equals("postgres") ? "postgresql" : "mariadb";
    String url = "jdbc:" + scheme + "://127.0.0.1:" + env.get("DB_PORT") + "/app";
    Connection connection = DriverManager.getConnection(url, env.get("DB_USER"), env.get("DB_PASSWORD"));
    connection.createStatement().execute(env.get("SET_TENANT"));
    PreparedStatement insert = connection.prepareStatement("INSERT INTO orders (item) VALUES (?)");
    PreparedStatement count = connection.prepareStatement("SELECT count(*) FROM orders WHERE item = ?");
    PreparedStatement product = connection.prepareStatement("SELECT * FROM products WHERE id = ?");
    var lines = new BufferedReader(new InputStreamReader(System.in));
    for (String item; (item = lines.readLine()) != null; ) {
      int columns = 0;
      product.setInt(1, 1);
      // PostgreSQL's driver prepares a statement on the server when it runs for the fifth time.
      for (int n = 0; n < 6; n++) columns = product.executeQuery().getMetaData().getColumnCount();
      connection.setAutoCommit(false);
      insert.setString(1, item);
      for (int n = 0; n < 6; n++) insert.addBatch();
      insert.executeBatch();
      connection.commit();
      connection.setAutoCommit(true);
      count.setString(1, item);
      String facts = first(connection.createStatement().executeQuery(env.get("FACTS")));
      System.out.println(facts + "\t" + first(count.executeQuery()) + "\t" + columns);
    }
    connection.close();
  }

  static String first(ResultSet rows) throws SQLException {
    rows.next();
    return rows.getString(1);
  }
}
