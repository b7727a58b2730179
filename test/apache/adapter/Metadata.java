package adapter;

import java.util.*;
import java.util.function.IntPredicate;
import java.util.stream.Collectors;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.network.ListenerName;

/** A fake of a broker's MetadataCache. For a stopped broker, another one responds. */
public record Metadata(Node node) {
    public record Leadership(int leader, int leaderEpoch, List<Integer> isr) { }

    // The resource types and a source in DescribeConfigs. Not every version of Kafka has names for them.
    static final byte TOPIC = 2;
    static final byte GROUP = 32;
    private static final byte SET_ON_TOPIC = 1;

    public boolean contains(String topic) { return topicIds().containsKey(topic); }
    public boolean contains(TopicPartition id) { return partition(id.topic(), id.partition()) != null; }
    public Uuid getTopicId(String topic) { return topicIds().getOrDefault(topic, Uuid.ZERO_UUID); }
    public boolean hasAliveBroker(Integer id) { return all().brokers().find(id) != null; }
    public Properties topicConfig(String topic) { return settings(TOPIC, topic, source -> source == SET_ON_TOPIC); }

    public Properties config(ConfigResource resource) {
        byte type = resource.type().id();
        return type == TOPIC ? topicConfig(resource.name()) : settings(type, resource.name());
    }

    public Object getTopicMetadata(Set<String> names) {
        return all().topics().stream().filter(topic -> names.contains(topic.name())).toList();
    }

    public Integer numPartitions(String name) {
        var topic = all().topics().find(name);
        return topic == null ? null : topic.partitions().size();
    }

    public Leadership getLeaderAndIsr(String topic, Integer index) {
        var state = partition(topic, index);
        return state == null ? null : new Leadership(state.leaderId(), state.leaderEpoch(), state.isrNodes());
    }

    /** Only some versions of Kafka have the class of the result. */
    public Object getAliveBrokers() throws ReflectiveOperationException {
        var create = Class.forName("org.apache.kafka.admin.BrokerMetadata").getConstructor(int.class, Optional.class);
        var found = new ArrayList<Object>();
        for (var broker : all().brokers()) {
            found.add(create.newInstance(broker.nodeId(), Optional.ofNullable(broker.rack())));
        }
        return found;
    }

    public Object getAliveBrokerNode(Integer id, ListenerName listener) {
        var broker = all().brokers().find(id);
        if (broker == null) return null;
        int port = node.cluster.node(id).port(listener.value());
        return new org.apache.kafka.common.Node(id, broker.host(), port, broker.rack());
    }

    public Object getPartitionLeaderEndpoint(String topic, Integer index, ListenerName listener) {
        var state = partition(topic, index);
        if (state == null) return null;
        Object leader = getAliveBrokerNode(state.leaderId(), listener);
        return leader != null ? leader : org.apache.kafka.common.Node.noNode();
    }

    public Object getPartitionReplicaEndpoints(TopicPartition id, ListenerName listener) {
        var found = new HashMap<Integer, Object>();
        for (int replica : partition(id.topic(), id.partition()).replicaNodes()) {
            found.computeIfAbsent(replica, key -> getAliveBrokerNode(replica, listener));
        }
        return found;
    }

    MetadataResponseData all() {
        return answering().ask(new MetadataRequestData().setTopics(null), 12);
    }

    Map<String, Uuid> topicIds() {
        return all().topics().stream().collect(Collectors.toMap(topic -> topic.name(), topic -> topic.topicId()));
    }

    MetadataResponseData.MetadataResponsePartition partition(String name, int index) {
        var topic = all().topics().find(name);
        if (topic == null) return null;
        return topic.partitions().stream().filter(p -> p.partitionIndex() == index).findAny().orElse(null);
    }

    Properties settings(byte type, String name) {
        return settings(type, name, source -> true);
    }

    private Properties settings(byte type, String name, IntPredicate sources) {
        var request = new DescribeConfigsRequestData();
        request.resources().add(new DescribeConfigsRequestData.DescribeConfigsResource()
            .setResourceType(type).setResourceName(name).setConfigurationKeys(null));
        DescribeConfigsResponseData response = answering().ask(request, 4);
        var found = new Properties();
        for (var entry : response.results().get(0).configs()) {
            if (entry.value() != null && sources.test(entry.configSource())) found.put(entry.name(), entry.value());
        }
        return found;
    }

    private Node answering() {
        return node.up ? node : node.cluster.any();
    }
}
