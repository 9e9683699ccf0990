import java.sql.DriverManager;
import java.sql.SQLException;

/**
 * Runs on a host: writes to $JDBC_URL every 200 ms. The first argument is the client's name. If the second is `keep`, it
 * reconnects only after an error, as a pool does. Otherwise each write has a new connection.
 */
class JdbcWriter {
    public static void main(String[] arguments) throws InterruptedException {
        boolean keepsConnection = arguments[1].equals("keep");
        while (true) {
            try (var connection = DriverManager.getConnection(System.getenv("JDBC_URL"), "app", "CHANGE-ME")) {
                var insert = connection.prepareStatement("INSERT INTO writes (client) VALUES (?)");
                insert.setString(1, arguments[0]);
                insert.execute();
                while (keepsConnection) {
                    Thread.sleep(200);
                    insert.execute();
                }
            } catch (SQLException error) {
                System.out.println("WRITE FAILED " + error);
            }
            Thread.sleep(200);
        }
    }
}
