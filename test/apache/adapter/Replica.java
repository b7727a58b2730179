package adapter;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.HashMap;
import java.util.List;
import java.util.Properties;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.*;
import org.apache.kafka.storage.internals.log.ProducerStateEntry;

/** A fake of Partition, UnifiedLog and ProducerStateManager on one broker. */
public record Replica(Node node, TopicPartition id) {
    public record Producer(long producerId, short producerEpoch) { }

    public Object producerStateManager() { return this; }
    public int getLeaderEpoch() { return state().leaderEpoch(); }
    public Integer leaderReplicaIdOpt() { return state().leader() < 0 ? null : state().leader(); }
    public Integer leaderIdIfLocal() { return state().leader() == node.id ? node.id : null; }
    public Replica leaderLogIfLocal() { return state().leader() == node.id ? this : null; }
    public List<Integer> inSyncReplicaIds() { return state().isr(); }
    public Properties config() { return new Metadata(node).settings(Metadata.TOPIC, id.topic()); }
    public long logStartOffset() throws IOException { return fetchAtEnd().logStartOffset(); }
    public long highWatermark() throws IOException { return fetchAtEnd().highWatermark(); }
    public String parentDir() { return dir().getParent(); }

    public File dir() {
        if (!node.everStarted) return null;
        return node.settings.logDirs().stream().map(dir -> new File(dir, id.toString()))
            .filter(File::exists).findAny().orElse(null);
    }

    public Object activeProducers() throws ReflectiveOperationException {
        var request = new DescribeProducersRequestData();
        request.topics().add(new DescribeProducersRequestData.TopicRequest()
            .setName(id.topic()).setPartitionIndexes(List.of(id.partition())));
        DescribeProducersResponseData response = node.ask(request, 0);
        var found = new HashMap<Long, Object>();
        for (var state : response.topics().iterator().next().partitions().iterator().next().activeProducers()) {
            var producer = new Producer(state.producerId(), (short) state.producerEpoch());
            found.put(state.producerId(), Forward.convert(producer, ProducerStateEntry.class));
        }
        return found;
    }

    /** No request returns a follower's log end, so this reads the newest segment, which may end in zeros. */
    public long logEndOffset() throws IOException {
        final int lengthAt = 8, lengthEnd = 12, lastOffsetDeltaAt = 23, headerBytes = 61;
        File newest = Stream.ofNullable(dir()).flatMap(dir -> Stream.of(dir.listFiles()))
            .filter(file -> file.getName().endsWith(".log")).max(File::compareTo).orElse(null);
        if (newest == null) return 0;
        long end = Long.parseLong(newest.getName().replace(".log", ""));
        var bytes = ByteBuffer.wrap(Files.readAllBytes(newest.toPath()));
        int batch = 0;
        while (batch + headerBytes <= bytes.limit() && bytes.getInt(batch + lengthAt) > 0) {
            end = bytes.getLong(batch) + bytes.getInt(batch + lastOffsetDeltaAt) + 1;
            batch += lengthEnd + bytes.getInt(batch + lengthAt);
        }
        return end;
    }

    private Metadata.Leadership state() {
        return new Metadata(node).getLeaderAndIsr(id.topic(), id.partition());
    }

    private FetchResponseData.PartitionData fetchAtEnd() throws IOException {
        var atEnd = new FetchRequestData.FetchPartition().setPartition(id.partition()).setFetchOffset(logEndOffset());
        var topic = new FetchRequestData.FetchTopic().setTopic(id.topic()).setPartitions(List.of(atEnd));
        FetchResponseData response = node.ask(new FetchRequestData().setTopics(List.of(topic)), 12);
        return response.responses().get(0).partitions().get(0);
    }
}
