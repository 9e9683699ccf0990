import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.util.Arrays;
import javax.sql.DataSource;

/** HikariCP with pgJDBC. libraries.py describes the arguments and the output. */
public class Caller {
    public static void main(String[] arguments) {
        int workers = Integer.parseInt(arguments[0]);
        long tickMs = Long.parseLong(arguments[1]);
        for (String target : Arrays.copyOfRange(arguments, 2, arguments.length)) {
            String[] fields = target.split(",");
            var pool = new HikariDataSource();
            pool.setJdbcUrl("jdbc:postgresql://%s:%s/postgres?user=postgres".formatted(fields[1], fields[2]));
            for (int number = 0; number < workers; number++) {
                String worker = target + " " + number;
                new Thread(() -> work(worker, pool, tickMs)).start();
            }
        }
    }

    private static void work(String worker, DataSource pool, long tickMs) {
        while (true) {
            try {
                Thread.sleep(tickMs - System.currentTimeMillis() % tickMs);
            } catch (InterruptedException interrupted) {
                return;
            }
            record(worker, "start");
            try (var connection = pool.getConnection(); var statement = connection.createStatement()) {
                statement.execute("SELECT 1");
            } catch (SQLException error) {
                record(worker, "error " + error.toString().replace('\n', ' '));
                continue;
            }
            record(worker, "ok");
        }
    }

    private static void record(String worker, String event) {
        System.out.print("@ " + worker + " " + System.currentTimeMillis() + " " + event + "\n");
    }
}
