import java.io.FileReader;
import java.util.*;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.Grouped;

/**
 * Counts the words of the topic "lines" into the topic "counts", with a repartition topic and a state store.
 * Argument: a file of properties. It exits when the application fails.
 */
public class WordCount {
    public static void main(String[] args) throws Exception {
        var p = new Properties();
        p.put("application.id", "wordcount");
        p.put("default.key.serde", Serdes.StringSerde.class);
        p.put("default.value.serde", Serdes.StringSerde.class);
        p.put("commit.interval.ms", 500);
        p.put("repartition.purge.interval.ms", 1000);
        p.put("session.timeout.ms", 10000); // a restarted instance waits for the session of the previous one
        p.load(new FileReader(args[0]));

        var builder = new StreamsBuilder();
        builder.<String, String>stream("lines").flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.as("words")).count()
            .toStream().mapValues(n -> n.toString()).to("counts");
        var streams = new KafkaStreams(builder.build(), p);
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) Runtime.getRuntime().halt(1);
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
