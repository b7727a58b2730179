import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.lang.reflect.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.*;
import java.util.logging.*;
import org.apache.kafka.common.utils.internals.Exit;

/** Runs Kafka's tools in one JVM. Each line of stdin is a call, and each line of stdout its answer. */
public class Tools {
    static final Logger EXITS = Logger.getLogger("java.lang.Runtime");

    public static void main(String[] unused) throws Exception {
        var json = new ObjectMapper();
        var calls = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var answers = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        for (String line; (line = calls.readLine()) != null; ) {
            JsonNode call = json.readTree(line);
            var out = new ByteArrayOutputStream();
            var err = new ByteArrayOutputStream();
            System.setIn(new ByteArrayInputStream(call.get("Stdin").asText().getBytes(StandardCharsets.UTF_8)));
            System.setOut(new PrintStream(out, true, StandardCharsets.UTF_8));
            System.setErr(new PrintStream(err, true, StandardCharsets.UTF_8));
            int status = run(call.get("Class").asText(), json.treeToValue(call.get("Args"), String[].class));
            answers.println(json.writeValueAsString(
                Map.of("Status", status, "Out", out.toByteArray(), "Err", err.toByteArray())));
        }
        Runtime.getRuntime().halt(0);
    }

    /** A tool that exits is parked for good: an exception would run its handlers, which an exit does not. */
    static int run(String tool, String[] args) throws Exception {
        Method main = Class.forName(tool).getMethod("main", String[].class);
        var status = new CompletableFuture<Integer>();
        var hooks = new ArrayList<Runnable>();
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        Exit.Procedure park = (code, _) -> {
            status.complete(code);
            new Semaphore(0).acquireUninterruptibly();
        };
        Exit.setExitProcedure(park);
        Exit.setHaltProcedure(park);
        // Some tools call System.exit directly, which first logs the status on the calling thread.
        EXITS.setLevel(Level.FINE);
        EXITS.setFilter(entry -> {
            park.execute(Integer.parseInt(entry.getMessage().replaceFirst(".*: ", "")), null);
            return false;
        });
        new Thread(() -> {
            try {
                main.invoke(null, (Object) args);
                status.complete(0);
            } catch (ReflectiveOperationException e) {
                e.getCause().printStackTrace();
                status.complete(1);
            }
        }).start();
        int code = status.get(3, TimeUnit.MINUTES);
        hooks.forEach(Runnable::run);
        return code;
    }
}
