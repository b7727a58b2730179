package adapter;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.util.*;
import java.util.concurrent.Future;
import java.util.function.Function;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.utils.Utils;

/** A fake of the EmbeddedKafkaCluster of the tests of Kafka Streams. */
public class StreamsCluster {
    private static final Map<String, Object> DEFAULTS = Map.of(
        "listeners", "PLAINTEXT://localhost:0",
        "group.min.session.timeout.ms", 0,
        "group.initial.rebalance.delay.ms", 0,
        "offsets.topic.replication.factor", 1,
        "offsets.topic.num.partitions", 5);

    /** The number of brokers. Settings for all, and a list of settings for each broker, may follow. */
    private final Object[] args;
    private Cluster cluster;

    StreamsCluster(Object[] args) {
        this.args = args;
    }

    public void start() throws Exception {
        cluster = Trial.current().cluster(Uuid.randomUuid().toString());
        for (int id = 0; id < (Integer) args[0]; id++) {
            var settings = new HashMap<>(DEFAULTS);
            for (Object arg : args) {
                Object own = arg instanceof List<?> each && !each.isEmpty() ? each.get(id) : arg;
                if (own instanceof Properties given) settings.putAll(Utils.propsToMap(given));
            }
            settings.putAll(Map.of("node.id", id, "log.dirs", cluster.node(id).file("logs")));
            cluster.start(cluster.node(id), settings);
        }
    }

    public void stop() throws IOException {
        for (Node node : cluster.live()) node.kill();
    }

    public String bootstrapServers() { return "localhost:" + cluster.any().clientPort(); }
    public Set<String> getAllTopicsInCluster() { return new Metadata(cluster.any()).topicIds().keySet(); }
    public Properties getLogConfig(String topic) { return new Metadata(cluster.any()).topicConfig(topic); }

    public void createTopics(String[] topics) throws Exception {
        for (String topic : topics) createTopic(topic);
    }

    public void createTopic(String topic) throws Exception {
        createTopic(topic, 1, 1);
    }

    public void createTopic(String topic, Integer partitions, Integer replicas) throws Exception {
        createTopic(topic, partitions, replicas, Map.of());
    }

    public void createTopic(String name, Integer partitions, Integer replicas, Map<String, String> settings)
            throws Exception {
        var topic = new NewTopic(name, partitions, replicas.shortValue()).configs(settings);
        change(admin -> admin.createTopics(List.of(topic)).all());
    }

    public void deleteTopic(String topic) throws Exception { deleteTopics(new String[] {topic}); }
    public void deleteTopicAndWait(String topic) throws Exception { deleteTopic(topic); }
    public void deleteTopicsAndWait(String[] topics) throws Exception { deleteTopics(topics); }
    public void deleteTopicsAndWait(Long timeoutMs, String[] topics) throws Exception { deleteTopics(topics); }

    public void deleteAllTopicsAndWait() throws Exception {
        deleteTopics(getAllTopicsInCluster().toArray(String[]::new));
    }

    public void deleteTopics(String[] topics) throws Exception {
        var names = Stream.of(topics).filter(getAllTopicsInCluster()::contains).filter(t -> !t.startsWith("__"));
        change(admin -> admin.deleteTopics(names.toList()).all());
    }

    public void waitForRemainingTopics(Long timeoutMs, String[] topics) {
        assertTrue(Cluster.await(timeoutMs / 1000, () -> getAllTopicsInCluster().equals(Set.of(topics))),
            () -> "topics: " + getAllTopicsInCluster());
    }

    private void change(Function<Admin, Future<Void>> request) throws Exception {
        String address = "localhost:" + cluster.any().port(Settings.OWN_LISTENER);
        try (var admin = Admin.create(Map.of("bootstrap.servers", address))) {
            request.apply(admin).get();
        }
        cluster.awaitSameMetadata();
    }
}
