// Reads the attempts of TestEveryClientAuthenticatesWithEveryMechanism from standard input and prints the outcome of each.
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringSerializer;

public class Authentication {
    static final String SECURITY = "org.apache.kafka.common.security.";

    public static void main(String[] args) throws Exception {
        var outcomes = System.out;
        System.setOut(System.err); // for the client's log
        for (String line : new String(System.in.readAllBytes()).split("\n")) {
            String[] f = line.split("\t");
            outcomes.println(write(settings(f[0], f[1], f[2], f[3], f[4]), f[5]));
        }
    }

    static Properties settings(String addr, String ca, String method, String user, String secret) throws Exception {
        Properties p = new Properties();
        p.put("bootstrap.servers", addr);
        p.put("ssl.truststore.type", "PEM");
        p.put("ssl.truststore.location", ca);
        p.put("security.protocol", "SASL_SSL");
        p.put("sasl.mechanism", method);
        String login = " required username=\"" + user + "\" password=\"" + secret + "\"";
        switch (method) {
            case "certificate" -> {
                p.put("security.protocol", "SSL");
                p.put("ssl.keystore.type", "PEM");
                p.put("ssl.keystore.location", secret);
            }
            case "OAUTHBEARER" -> {
                String url = "file:" + Files.writeString(Files.createTempFile(Path.of(ca).getParent(), "jwt", ""), secret);
                System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
                p.put("sasl.oauthbearer.token.endpoint.url", url);
                p.put("sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler");
                p.put("sasl.jaas.config", SECURITY + "oauthbearer.OAuthBearerLoginModule required;");
            }
            case "delegation-token" -> {
                p.put("sasl.mechanism", "SCRAM-SHA-256");
                p.put("sasl.jaas.config", SECURITY + "scram.ScramLoginModule" + login + " tokenauth=true;");
            }
            case "PLAIN" -> p.put("sasl.jaas.config", SECURITY + "plain.PlainLoginModule" + login + ";");
            default -> p.put("sasl.jaas.config", SECURITY + "scram.ScramLoginModule" + login + ";");
        }
        return p;
    }

    static String write(Properties p, String topic) throws InterruptedException {
        try (var producer = new KafkaProducer<>(p, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, "v")).get();
            return "written";
        } catch (ExecutionException e) {
            if (e.getCause() instanceof AuthenticationException) return "not authenticated";
            if (e.getCause() instanceof TopicAuthorizationException) return "not authorized";
            return e.toString();
        }
    }
}
