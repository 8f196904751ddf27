require "active_record"

ActiveRecord::Base.establish_connection(
  adapter: ENV["DB_PROTOCOL"] == "postgres" ? "postgresql" : "mysql2",
  host: "127.0.0.1", port: ENV["DB_PORT"].to_i, database: "app", username: ENV["DB_USER"], password: ENV["DB_PASSWORD"]
)

class Order < ActiveRecord::Base
  self.ignored_columns = ["tenant"]
end

class Product < ActiveRecord::Base; end

ActiveRecord::Base.connection.execute(ENV["SET_TENANT"])
$stdout.sync = true

$stdin.each_line(chomp: true) do |item|
  # As in a request: the pool checks the connection when it is taken.
  ActiveRecord::Base.clear_active_connections!
  columns = Product.find(1).attributes.size
  Order.transaction { 6.times { Order.create!(item: item) } }
  puts [Order.connection.select_value(ENV["FACTS"]), Order.where(item: item).count, columns].join("\t")
end
