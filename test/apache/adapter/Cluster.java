package adapter;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.DescribeQuorumResponseData;
import org.apache.kafka.common.requests.DescribeQuorumRequest;

/** The brokers of one test. Kafka's controllers get no process, because the brokers form the quorum. */
class Cluster {
    final Trial trial;
    final String id;
    /** The prefix of its file names. Some tests give all their clusters one id. */
    final String filePrefix = UUID.randomUUID().toString().substring(0, 8);
    private final Map<Integer, Node> nodes = new ConcurrentSkipListMap<>();

    /** The settings that the test has given to Kafka's controllers. */
    volatile Map<String, ?> controllerSettings = Map.of();
    /** Whether the tear-down has begun, in which brokers are killed to save time. */
    volatile boolean ending;
    /** The broker that was started first. The others join it. */
    volatile Node founder;
    /** The voters when a broker was last stopped, and empty before that. */
    private volatile List<Integer> voters = List.of();

    Cluster(Trial trial, String id) {
        this.trial = trial;
        this.id = id;
    }

    Node node(int id) {
        return nodes.computeIfAbsent(id, key -> new Node(this, id));
    }

    List<Node> members() {
        return nodes.values().stream().filter(node -> node.everStarted).toList();
    }

    List<Node> live() {
        return nodes.values().stream().filter(node -> node.up).toList();
    }

    Node any() {
        return live().stream().findFirst().orElseThrow(trial::needsSeparateController);
    }

    /**
     * Tests start their brokers concurrently. The others wait here until the founder is ready. Broker 0 is preferred,
     * because the founder of two brokers is the only voter, and tests stop broker 1.
     */
    void start(Node node, Map<String, ?> settings) throws Exception {
        if (node.id != 0) await(2, () -> founder != null);
        synchronized (this) {
            if (founder == null) {
                founder = node;
                node.start(settings);
                return;
            }
        }
        node.start(settings);
    }

    boolean hasQuorum() {
        return voters.isEmpty() || 2 * voters.stream().filter(id -> node(id).hasProcess()).count() > voters.size();
    }

    /** Brokers join one by one here, so the controller may not have chosen all its voters yet. */
    void awaitVoters() {
        int size = members().size();
        if (live().size() < size) return;
        int wanted = size < 3 ? 1 : size < 5 ? 3 : 5;
        var request = DescribeQuorumRequest.singletonRequest(new TopicPartition("__cluster_metadata", 0));
        await(20, () -> {
            DescribeQuorumResponseData response = any().ask(request, 0);
            voters = response.topics().stream().flatMap(topic -> topic.partitions().get(0).currentVoters().stream())
                .map(voter -> voter.replicaId()).toList();
            return voters.size() >= wanted;
        });
    }

    void awaitSameMetadata() {
        if (live().size() < 2) return;
        await(5, () -> live().stream().map(n -> new Metadata(n).all().topics().toString()).distinct().count() <= 1);
    }

    /** Returns false if the time runs out. */
    static boolean await(long seconds, BooleanSupplier condition) {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(seconds);
        while (!condition.getAsBoolean()) {
            if (System.nanoTime() > deadline) return false;
            try {
                Thread.sleep(25);
            } catch (InterruptedException e) {
                throw new IllegalStateException(e);
            }
        }
        return true;
    }

    String logs() {
        return members().stream().map(node -> "\n== broker " + node.id + " " + node.settings + "\n" + node.output())
            .collect(Collectors.joining());
    }

    void release() throws IOException {
        ending = true;
        for (Node node : nodes.values()) node.release();
    }
}
