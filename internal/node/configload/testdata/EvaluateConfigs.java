import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import kafka.docker.KafkaDockerWrapper$;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.utils.Utils;
import scala.jdk.javaapi.CollectionConverters;

/** Fills in the values that Kafka's image derives from each configuration in DIRECTORY/cases.json. */
public class EvaluateConfigs {
    public static void main(String[] args) throws Exception {
        Path home = Path.of(args[0]), cases = home.resolve("cases.json");
        Path mounted = Files.createDirectory(home.resolve("mounted"));
        ObjectMapper json = new ObjectMapper();
        JsonNode all = json.readTree(cases.toFile());
        for (JsonNode c : all) {
            Files.writeString(mounted.resolve("server.properties"), c.get("file").asText());
            Map<String, String> env = new HashMap<>();
            c.get("env").properties().forEach(e -> env.put(e.getKey(), e.getValue().asText()));
            KafkaDockerWrapper$.MODULE$.prepareServerConfigs(home, mounted, home,
                scala.collection.immutable.Map.from(CollectionConverters.asScala(env)));
            KafkaConfig config;
            try {
                config = KafkaConfig.fromProps(Utils.loadProps(home + "/server.properties"), false);
            } catch (RuntimeException e) {
                ((ObjectNode) c).put("refusal", String.valueOf(e.getMessage()));
                continue;
            }
            c.get("values").properties().forEach(e ->
                e.setValue(json.getNodeFactory().textNode(text(inEffect(config, e.getKey())))));
        }
        json.writeValue(cases.toFile(), all);
    }

    static Object inEffect(KafkaConfig config, String name) {
        if (name.startsWith("topic ")) return config.extractLogConfigMap().get(name.substring(6));
        if (name.equals("log.dirs")) return config.logDirs();
        return config.values().get(name);
    }

    static String text(Object value) {
        if (value instanceof Password password) return password.value();
        if (value instanceof Class<?> type) return type.getName();
        if (value instanceof List<?> list) return String.join(",", list.stream().map(String::valueOf).toList());
        return value == null ? "" : value.toString();
    }
}
