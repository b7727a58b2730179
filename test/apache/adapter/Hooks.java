package adapter;

import java.io.PrintStream;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.NoSuchAlgorithmException;
import java.util.*;
import java.util.stream.Stream;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.metadata.properties.MetaPropertiesEnsemble;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;

/** The methods that Kafka's classes call after {@link Patch} has changed them. */
public class Hooks {
    private static final Map<String, Deque<KeyPair>> KEYS = new HashMap<>();

    /** Returns the fake for a new object of one of Patch.ROOTS, given its constructor's arguments. */
    public static Object fake(String root, Object[] args) throws ReflectiveOperationException {
        if (root.equals("EmbeddedKafkaCluster")) return new StreamsCluster(args);
        if (root.equals("SharedServer")) return new Shared((AbstractConfig) args[0], (MetaPropertiesEnsemble) args[1]);
        var shared = (Shared) args[0].getClass().getField("fake").get(args[0]);
        var cluster = Trial.current().cluster(shared.metaPropsEnsemble().clusterId().get());
        if (root.equals("BrokerServer")) return new Broker(shared, cluster.node(shared.config().getInt("node.id")));
        cluster.controllerSettings = shared.config().originals();
        return new Controller(shared, cluster);
    }

    /** Returns the start of the mock clock, given the arguments of EmbeddedKafkaCluster's constructor. */
    public static long clockStart(Object[] args) {
        return (Long) Stream.of(args).filter(Long.class::isInstance).findFirst().orElse(System.currentTimeMillis());
    }

    public static void beginTearDown() {
        Trial.current().clusters.values().forEach(cluster -> cluster.ending = true);
    }

    public static Error needsSeparateController() {
        return Trial.current().needsSeparateController();
    }

    public static boolean tolerates(Object expected, Object actual) {
        if (!Tolerance.covers(expected, actual)) return false;
        tolerate("expected <" + expected + "> but was <" + actual + ">");
        return true;
    }

    public static void tolerate(String what) {
        Trial.current().tolerated.add(what);
    }

    /** Replaces System.setOut and System.setErr. A test ends its capture by restoring the old stream. */
    public static void capture(String setter, PrintStream to) {
        Trial.current().captures.compute(setter, (key, old) -> to == System.out || to == System.err ? null : to);
    }

    /** Kafka runs many tests with separate and with combined controllers. That is the same to Karst. */
    public static Stream<TestTemplateInvocationContext> oneLayout(Stream<TestTemplateInvocationContext> contexts) {
        var all = contexts.toList();
        var separate = all.stream().filter(context -> !context.getDisplayName(1).contains("Combined")).toList();
        return (separate.isEmpty() ? all : separate).stream();
    }

    /** Generating keys would take longer than most tests, so eight keys are reused in turn. */
    public static synchronized KeyPair keyPair(String algorithm) throws NoSuchAlgorithmException {
        var ring = KEYS.computeIfAbsent(algorithm, key -> new ArrayDeque<>());
        var generator = KeyPairGenerator.getInstance(algorithm);
        generator.initialize(algorithm.equals("EC") ? 256 : 2048);
        ring.add(ring.size() < 8 ? generator.generateKeyPair() : ring.remove());
        return ring.getLast();
    }
}
