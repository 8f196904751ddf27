-- Places orders with a prepared statement, and prints each, until the file `stop` exists.
local ffi = require("ffi")
ffi.cdef("int usleep(unsigned int);")

function thread_init()
  connection = sysbench.sql.driver():connect()
  statement = connection:prepare("INSERT INTO orders (item) VALUES (?)")
  parameter = statement:bind_create(sysbench.sql.type.VARCHAR, 64)
  statement:bind_param(parameter)
  n = 0
end

function event(thread)
  if io.open("stop") then return true end
  local item = string.format("sysbench-%d:%d", thread, n)
  n = n + 1
  parameter:set(item)
  statement:execute()
  io.write(item .. "\n")
  io.flush()
  ffi.C.usleep(1000 * os.getenv("THINK_MS"))
end
