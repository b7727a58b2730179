import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Consumers of busy_groups_test.go. Arguments: bootstrap servers, and groups whose names describe how they work. */
public class BusyMembers {
    public static void main(String[] args) {
        for (String group : List.of(args).subList(1, args.length)) {
            for (String member : List.of(group + "-1", group + "-2")) {
                new Thread(() -> {
                    try {
                        consume(args[0], group, member);
                    } catch (Exception e) {
                        e.printStackTrace();
                        System.exit(1);
                    }
                }).start();
            }
        }
    }

    static void consume(String servers, String group, String member) throws InterruptedException {
        boolean txn = group.contains("txn");
        var settings = new HashMap<String, Object>(Map.of(
            "bootstrap.servers", servers, "group.id", group, "enable.auto.commit", !txn, "max.poll.records", 20,
            "auto.commit.interval.ms", 200, "metadata.max.age.ms", 3000,
            "group.protocol", group.contains("classic") ? "classic" : "consumer"));
        if (group.contains("static")) {
            settings.put("group.instance.id", member);
        }
        if (group.endsWith("classic-auto")) {
            settings.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
        }
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        KafkaProducer<String, String> producer = null;
        if (txn) {
            producer = new KafkaProducer<>(Map.of("bootstrap.servers", servers, "transactional.id", member),
                new StringSerializer(), new StringSerializer());
            producer.initTransactions();
        }
        consumer.subscribe(List.of("work"));
        while (true) {
            var records = consumer.poll(Duration.ofMillis(200));
            for (var r : records) {
                System.out.println(group + " " + r.partition() + " " + r.offset());
            }
            if (!txn || records.isEmpty()) {
                Thread.sleep(200);
                continue;
            }
            producer.beginTransaction();
            try {
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                Thread.sleep(200);
                producer.commitTransaction();
            } catch (KafkaException e) {
                if (!(e instanceof CommitFailedException || e.getCause() instanceof CommitFailedException)) {
                    throw e;
                }
                producer.abortTransaction();
                Thread.sleep(200);
            }
        }
    }
}
