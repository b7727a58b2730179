package adapter;

import adapter.Result.Outcome;
import java.io.*;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.stream.Collectors;
import org.apache.kafka.common.utils.Utils;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.opentest4j.TestAbortedException;

/** The run of one test method with all its sets of parameters: its clusters and its results. */
class Trial implements TestExecutionListener {
    /** Threads that a test starts inherit its trial. That keeps the tests of one JVM apart. */
    static final InheritableThreadLocal<Trial> CURRENT = new InheritableThreadLocal<>();

    final Path dir = Files.createTempDirectory("trial");
    final List<Result> results = new CopyOnWriteArrayList<>();
    final Map<String, Cluster> clusters = new ConcurrentHashMap<>();
    /** Where the test wants its output, by the name of the method of System that it has called. */
    final Map<String, PrintStream> captures = new ConcurrentHashMap<>();
    private final String method;

    // These concern the current set of parameters.
    final Set<String> tolerated = new CopyOnWriteArraySet<>();
    private volatile Result excuse;
    private volatile long beganNanos = System.nanoTime();

    Trial(String method) throws IOException {
        this.method = method;
    }

    static Trial current() {
        return CURRENT.get();
    }

    /** Returns a stream that gives each test only the output of its own threads. */
    static PrintStream router(String setter, PrintStream otherwise) {
        return new PrintStream(new OutputStream() {
            @Override
            public void write(int b) {
                write(new byte[] {(byte) b}, 0, 1);
            }

            @Override
            public void write(byte[] bytes, int from, int length) {
                var target = current() == null ? otherwise : current().captures.getOrDefault(setter, otherwise);
                target.write(bytes, from, length);
            }
        });
    }

    Cluster cluster(String id) {
        return clusters.compute(id, (key, old) -> old == null || old.ending ? new Cluster(this, id) : old);
    }

    /**
     * Returns the error to throw at a test that needs a part of Kafka's broker. Tests may catch it
     * and fail in another way, so any later failure counts as left out.
     */
    Error needsInternals(String what) {
        return excuse(Outcome.INTERNALS, "needs " + what);
    }

    /** Likewise for a test that uses a controller's own port, or asks a controller while no broker runs. */
    Error needsSeparateController() {
        return excuse(Outcome.DIFFERS, "there are no separate controllers");
    }

    private Error excuse(Outcome reason, String why) {
        if (excuse == null) excuse = new Result(reason, method, why);
        return new Error(why);
    }

    Duration sinceLastResult() {
        return Duration.ofNanos(System.nanoTime() - beganNanos);
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        results.add(new Result(Outcome.DISABLED, nameOf(test), reason));
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        Throwable failure = result.getThrowable().orElse(null);
        if (test.isTest() || failure != null) record(nameOf(test), test.getDisplayName(), failure);
    }

    private String nameOf(TestIdentifier test) {
        String last = test.getUniqueIdObject().getLastSegment().getValue();
        return last.startsWith("#") ? method + "/" + last.substring(1) : method;
    }

    /** Ends the current set of parameters. The failure is null if the test has passed. */
    void record(String name, String title, Throwable failure) {
        String logs = clusters.values().stream().map(Cluster::logs).collect(Collectors.joining());
        Result result = judge(name, failure, logs);
        results.add(result);
        excuse = null;
        tolerated.clear();
        beganNanos = System.nanoTime();
        try {
            if (failure != null || result.outcome() == Outcome.FAIL) saveLog(name, title, failure, logs);
            for (Cluster cluster : clusters.values()) {
                if (cluster.ending) release(cluster);
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private Result judge(String name, Throwable failure, String logs) {
        if (logs.contains("\ngoroutine ") || logs.contains("panic")) {
            return new Result(Outcome.FAIL, name, "a broker panicked");
        }
        if (failure == null && tolerated.isEmpty()) return new Result(Outcome.PASS, name, "");
        if (failure == null) return new Result(Outcome.TOLERATED, name, String.join("; ", tolerated));
        if (failure instanceof TestAbortedException) return new Result(Outcome.DISABLED, name, failure.toString());
        if (excuse != null) return excuse.named(name);
        return new Result(Outcome.FAIL, name, failure.toString());
    }

    private static void saveLog(String name, String title, Throwable failure, String logs) throws IOException {
        try (var out = new PrintWriter(Result.OUT.resolve("logs/" + name.replace('/', '-') + ".log").toFile())) {
            out.println(title + ", load " + Files.readString(Path.of("/proc/loadavg")).split(" ")[0]);
            if (failure != null) failure.printStackTrace(out);
            out.print(logs);
        }
    }

    private void release(Cluster cluster) throws IOException {
        if (clusters.remove(cluster.id, cluster)) cluster.release();
    }

    void close() throws IOException {
        for (Cluster cluster : clusters.values()) release(cluster);
        Utils.delete(dir.toFile());
    }
}
