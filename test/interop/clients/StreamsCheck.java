import java.time.Duration;
import java.util.*;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;

/**
 * Runs a word count and two joins exactly once on two instances with group.protocol=streams, and checks every result.
 * Arguments: bootstrap servers, state directory. It prints "running" once both instances have active and standby tasks,
 * continues after a line on stdin, and prints "ok" at the end.
 */
public class StreamsCheck {
    static final String APP = "app";
    static final int PARTITIONS = 2, WORDS = 10, LINES = 50;
    static final Map<String, List<String>> want = new TreeMap<>(), got = new TreeMap<>();
    static int sent;

    static Topology topology() {
        var builder = new StreamsBuilder();
        KStream<String, String> lines = builder.stream("lines");
        lines.flatMapValues(line -> List.of(line.split(" "))).groupBy((key, word) -> word).count(Materialized.as("counts"))
            .toStream().mapValues(n -> n.toString()).to("results");
        lines.join(builder.<String, String>stream("authors"), (line, author) -> author,
                JoinWindows.ofTimeDifferenceWithNoGrace(Duration.ofHours(1)))
            .selectKey((key, author) -> author)
            .join(builder.<String, String>table("cities"), (author, city) -> city).to("results");
        return builder.build();
    }

    static KafkaStreams start(String[] args, int n) {
        var p = new Properties();
        p.put("bootstrap.servers", args[0]);
        p.put("state.dir", args[1] + "/" + n);
        p.put("application.id", APP);
        p.put("client.id", "instance" + n);
        p.put("application.server", "instance" + n + ":8080");
        p.put("client.tag.zone", "zone" + n);
        p.put("group.protocol", "streams");
        p.put("processing.guarantee", "exactly_once_v2");
        p.put("transaction.timeout.ms", 60000);
        p.put("statestore.cache.max.bytes", 0);
        p.put("dsl.store.suppliers.class", "org.apache.kafka.streams.state.BuiltInDslStoreSuppliers$InMemoryDslStoreSuppliers");
        p.put("default.key.serde", Serdes.StringSerde.class);
        p.put("default.value.serde", Serdes.StringSerde.class);
        var streams = new KafkaStreams(topology(), p);
        streams.setUncaughtExceptionHandler(e -> { fail(e); return null; });
        streams.start();
        return streams;
    }

    static void set(Admin admin, String name, int value) throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(name, String.valueOf(value)), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, APP), List.of(change))).all().get();
    }

    static void fail(Throwable e) {
        e.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        System.out.println(java.time.LocalTime.now() + " waiting for " + what);
        for (long end = System.nanoTime() + Duration.ofMinutes(3).toNanos(); !condition.call(); Thread.sleep(50)) {
            if (System.nanoTime() > end) throw new AssertionError("timed out waiting for " + what + "\ngot  " + got + "\nwant " + want);
        }
    }

    static boolean runs(KafkaStreams s, int active, int standby) {
        return s.state() == KafkaStreams.State.RUNNING
            && s.metadataForLocalThreads().stream().anyMatch(t -> t.activeTasks().size() == active && t.standbyTasks().size() == standby);
    }

    static List<String> of(Map<String, List<String>> results, String key) {
        return results.computeIfAbsent(key, k -> new ArrayList<>());
    }

    static void send(Producer<String, String> producer) {
        for (int i = 0; i < LINES; i++, sent++) {
            var words = List.of("word" + sent % WORDS, "word" + sent * sent % WORDS);
            producer.send(new ProducerRecord<>("lines", "line" + sent, String.join(" ", words)));
            producer.send(new ProducerRecord<>("authors", "line" + sent, "author" + sent % WORDS));
            words.forEach(word -> of(want, word).add(String.valueOf(of(want, word).size() + 1)));
            of(want, "author" + sent % WORDS).add("city" + sent % WORDS);
        }
        producer.flush();
    }

    /** A lost or repeated result keeps the two maps apart. */
    static void awaitResults(KafkaConsumer<String, String> consumer) throws Exception {
        await("the results of " + sent + " lines", () -> {
            consumer.poll(Duration.ofMillis(100)).forEach(r -> of(got, r.key()).add(r.value()));
            return got.equals(want);
        });
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> fail(e));
        Map<String, Object> client = Map.of("bootstrap.servers", args[0], "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        var admin = Admin.create(client);
        admin.createTopics(List.of("lines", "authors", "cities", "results").stream()
            .map(name -> new NewTopic(name, Optional.of(PARTITIONS), Optional.empty())).toList()).all().get();
        set(admin, "streams.num.standby.replicas", 1);
        set(admin, "streams.initial.rebalance.delay.ms", 0);
        set(admin, "streams.heartbeat.interval.ms", 1000);
        var producer = new KafkaProducer<>(client, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(client, new StringDeserializer(), new StringDeserializer());
        consumer.assign(List.of(new TopicPartition("results", 0), new TopicPartition("results", 1)));
        for (int i = 0; i < WORDS; i++) producer.send(new ProducerRecord<>("cities", "author" + i, "city" + i)).get();

        int tasks = topology().describe().subtopologies().size() * PARTITIONS;
        var first = start(args, 1);
        await("all tasks on the first instance", () -> runs(first, tasks, 0));
        send(producer);
        awaitResults(consumer);

        var second = start(args, 2);
        send(producer);
        await("half the tasks and half the standbys on each", () -> runs(first, tasks / 2, tasks / 2) && runs(second, tasks / 2, tasks / 2));
        await("both instances to agree on the hosts of a key", () -> {
            var a = first.queryMetadataForKey("counts", "word1", new StringSerializer());
            var b = second.queryMetadataForKey("counts", "word1", new StringSerializer());
            return a != null && a.equals(b) && a.standbyHosts().size() == 1 && !a.standbyHosts().contains(a.activeHost());
        });
        send(producer);
        System.out.println("running");
        new Scanner(System.in).nextLine();
        send(producer);
        awaitResults(consumer);

        // Both must have found the new coordinator: an instance that has not cannot leave, and times out instead.
        for (int copies : List.of(0, 1)) {
            int standbys = copies * tasks / 2;
            set(admin, "streams.num.standby.replicas", copies);
            await(standbys + " standbys on each", () -> runs(first, tasks / 2, standbys) && runs(second, tasks / 2, standbys));
        }
        first.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
        send(producer);
        await("the standbys to take over", () -> runs(second, tasks, 0));
        awaitResults(consumer);
        second.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
        System.out.println("ok");
        System.exit(0);
    }
}
