import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.lang.reflect.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.common.utils.internals.Exit;

/** Runs Kafka's tools in one JVM. Each line of stdin is a call, and each line of stdout its answer. */
public class Tools {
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
    @SuppressWarnings("removal")
    static int run(String tool, String[] args) throws Exception {
        Method main = Class.forName(tool).getMethod("main", String[].class);
        var status = new CompletableFuture<Integer>();
        var hooks = new ArrayList<Runnable>();
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        Thread caller = Thread.currentThread();
        System.setSecurityManager(new SecurityManager() { // some tools call System.exit directly
            public void checkPermission(java.security.Permission any) {}

            public void checkPermission(java.security.Permission any, Object context) {}

            public void checkExit(int code) {
                if (Thread.currentThread() != caller) {
                    status.complete(code);
                    new Semaphore(0).acquireUninterruptibly();
                }
            }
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
