import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.state.Stores;

/**
 * The Java applications that migrate with a mirror: a member of the group "java", and the Kafka Streams
 * application "counter". One JVM runs them for all sources. It responds to each line on stdin with "ok"
 * or an error. The fields of a line are separated by tabs:
 *
 *   start FILE BOOTSTRAP GROUP_PROTOCOL TOPIC,TOPIC... STATE_DIR
 *   stop FILE
 *
 * The member appends "topic/partition value" to FILE for each record that it reads.
 */
public class MirrorApplications {
    final KafkaStreams streams;
    final FutureTask<Void> member;
    volatile boolean stopping;
    volatile Throwable failure;

    MirrorApplications(String[] start) {
        member = new FutureTask<>(() -> read(Path.of(start[1]), start[2], start[3], start[4].split(",")));
        new Thread(member).start();
        streams = counter(start[2], start[5]);
        streams.setUncaughtExceptionHandler(e -> {
            (failure = e).printStackTrace();
            return org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler
                .StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
    }

    Void read(Path file, String bootstrap, String protocol, String[] topics) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", "java",
            "group.protocol", protocol, "isolation.level", "read_committed", "auto.offset.reset", "earliest",
            "auto.commit.interval.ms", 500, "fetch.min.bytes", 50_000, "fetch.max.wait.ms", 200);
        try (var out = Files.newBufferedWriter(file, StandardOpenOption.APPEND);
             var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topics));
            while (!stopping) {
                for (var r : consumer.poll(Duration.ofMillis(100))) {
                    out.write(r.topic() + "/" + r.partition() + " " + r.value() + "\n");
                }
                out.flush();
            }
            consumer.commitSync();
        } catch (Exception e) {
            e.printStackTrace();
            throw e;
        }
        return null;
    }

    /**
     * Counts the keys of shop.txn-0 twice. The store on disk resumes from the changelog offset
     * in its checkpoint; the store in memory reads its changelog from the start.
     */
    static KafkaStreams counter(String bootstrap, String stateDir) {
        var builder = new StreamsBuilder();
        var keys = builder.<String, String>stream("shop.txn-0").groupBy((key, value) -> key, Grouped.as("keys"));
        for (var store : List.of(Stores.persistentKeyValueStore("disk"), Stores.inMemoryKeyValueStore("memory"))) {
            keys.count(Materialized.<String, Long>as(store).withKeySerde(Serdes.String())).toStream()
                .map((key, n) -> KeyValue.pair(store.name() + " " + key, n.toString())).to("counts");
        }
        var p = new Properties();
        p.put("bootstrap.servers", bootstrap);
        p.put("application.id", "counter");
        p.put("state.dir", stateDir);
        p.put("processing.guarantee", "exactly_once_v2");
        p.put("transaction.timeout.ms", 120_000);
        p.put("commit.interval.ms", 300);
        p.put("repartition.purge.interval.ms", 1000);
        p.put("statestore.cache.max.bytes", 0);
        p.put("default.key.serde", Serdes.StringSerde.class);
        p.put("default.value.serde", Serdes.StringSerde.class);
        return new KafkaStreams(builder.build(), p);
    }

    void stop() throws Throwable {
        stopping = true;
        streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
        member.get();
        if (failure != null) throw failure;
    }

    public static void main(String[] args) {
        var running = new HashMap<String, MirrorApplications>();
        for (var in = new Scanner(System.in); in.hasNextLine();) {
            var fields = in.nextLine().split("\t");
            try {
                if (fields[0].equals("start")) running.put(fields[1], new MirrorApplications(fields));
                else running.remove(fields[1]).stop();
                System.out.println("ok");
            } catch (Throwable e) {
                System.out.println(e.toString().replace('\n', ' '));
            }
        }
        Runtime.getRuntime().halt(0);
    }
}
