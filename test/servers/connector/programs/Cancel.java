import java.sql.*;

/** Runs a statement with a timeout of a second, and prints the outcome. Then uses the session again. */
class Cancel {
  public static void main(String[] args) throws SQLException {
    Statement statement = DriverManager.getConnection(args[0]).createStatement();
    statement.setQueryTimeout(1);
    try {
      statement.execute(args[1]);
      System.out.println("success");
    } catch (SQLException error) {
      if (!error.getSQLState().equals("57014")) throw error;
      System.out.println("cancelled");
    }
    statement.execute("select 1");
    System.out.println("usable 1");
  }
}
