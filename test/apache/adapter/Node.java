package adapter;

import java.io.*;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.*;
import java.util.stream.IntStream;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.utils.Utils;

/** One broker of a test: a `kctl serve` that can be stopped, and started again on the same ports. */
class Node {
    /** The run has its own network namespace, and these ports are below the ephemeral range. */
    private static final Queue<Integer> FREE_PORTS =
        new ConcurrentLinkedQueue<>(IntStream.range(28000, 32000).boxed().toList());

    final Cluster cluster;
    final int id;
    volatile Settings settings;
    /** Whether the test considers the broker to be running. Without a quorum, it is up before it is ready. */
    volatile boolean up;
    volatile boolean everStarted;

    private final Map<String, Integer> ports = new ConcurrentHashMap<>();
    private final List<Integer> borrowedPorts = new CopyOnWriteArrayList<>();
    private final List<Closeable> relays = new CopyOnWriteArrayList<>();
    private volatile Process process;
    private volatile int outputStart; // where the output of this process begins
    private volatile boolean ready;
    private final Object wireLock = new Object();
    private Wire wire;

    Node(Cluster cluster, int id) {
        this.cluster = cluster;
        this.id = id;
    }

    Path file(String suffix) {
        return cluster.trial.dir.resolve(cluster.filePrefix + "-" + id + "." + suffix);
    }

    /** Returns the port for a listener's name or another use, and chooses it the first time. */
    int port(String use) {
        return ports.computeIfAbsent(use, key -> {
            int port = FREE_PORTS.remove();
            borrowedPorts.add(port);
            return port;
        });
    }

    void setPort(String use, int port) {
        ports.put(use, port);
    }

    int clientPort() {
        return port(settings.firstListener);
    }

    boolean hasProcess() {
        return process != null;
    }

    synchronized void start(Map<String, ?> given) throws Exception {
        if (hasProcess()) return;
        if (cluster.ending) throw new IllegalStateException("the test is over");
        settings = new Settings(this, given);
        if (!everStarted) { // Kafka's harness has formatted the directories for KRaft.
            for (File dir : settings.logDirs()) new File(dir, "meta.properties").delete();
        }
        for (Relay relay : settings.relays) relays.add(relay.open());
        outputStart = output().length();
        ready = false;
        Process started = launch();
        process = started;
        everStarted = true;
        if (!Cluster.await(60, () -> !started.isAlive() || !cluster.hasQuorum() || isReady()) || !started.isAlive()) {
            kill();
            throw new IllegalStateException("broker " + id + " did not start: " + output().substring(outputStart));
        }
        up = true;
    }

    private Process launch() throws IOException {
        settings.write(file("properties"));
        var command = new ProcessBuilder(System.getenv("KCTL"), "serve", "--config", file("properties").toString());
        command.environment().clear();
        command.environment().putAll(Map.of("HOME", cluster.trial.dir.toString(), "AWS_EC2_METADATA_DISABLED", "true"));
        command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(file("log").toFile()));
        return command.start();
    }

    private boolean isReady() {
        if (!ready && output().indexOf("ready in", outputStart) >= 0) ready = true;
        return ready;
    }

    String output() {
        try {
            return new String(Files.readAllBytes(file("log")));
        } catch (IOException notStarted) {
            return "";
        }
    }

    <T> T ask(ApiMessage request, int version) {
        if (up && cluster.hasQuorum()) Cluster.await(30, this::isReady);
        synchronized (wireLock) {
            for (int attempt = 1; ; attempt++) { // The broker may have closed an idle connection.
                try {
                    if (wire == null) connect();
                    return wire.ask(request, version);
                } catch (IOException e) {
                    disconnect();
                    if (attempt == 2) throw new UncheckedIOException("the adapter's request to broker " + id, e);
                }
            }
        }
    }

    private void connect() throws IOException {
        wire = new Wire(port(Settings.OWN_LISTENER));
        if (settings.hasAuthorizer()) wire.logIn(Settings.OWN_USER);
    }

    private void disconnect() {
        synchronized (wireLock) {
            Utils.closeQuietly(wire, "the adapter's connection");
            wire = null;
        }
    }

    synchronized void stop() throws Exception {
        Process running = process;
        if (running == null || cluster.ending) {
            kill();
            return;
        }
        cluster.awaitVoters();
        up = false;
        running.destroy();
        if (!running.waitFor(60, TimeUnit.SECONDS)) throw new IllegalStateException("broker " + id + " did not stop");
        kill();
    }

    void kill() throws IOException {
        Process running = process;
        up = false;
        if (running != null) running.destroyForcibly().onExit().join();
        process = null;
        for (Closeable relay : relays) relay.close();
        relays.clear();
        disconnect();
    }

    void release() throws IOException {
        kill();
        FREE_PORTS.addAll(borrowedPorts);
    }
}
