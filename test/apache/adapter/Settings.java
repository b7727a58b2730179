package adapter;

import java.io.File;
import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import javax.security.auth.login.Configuration;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.utils.Utils;

/** Turns the server properties of a test into those of one run of `kctl serve`. */
class Settings {
    /** The fakes send their requests to this listener, as this super user if there are ACLs. */
    static final String OWN_LISTENER = "ADAPTER";
    static final String OWN_USER = "adapter";

    /** Kafka's defaults, where Karst has others. docs/compatibility.md names them. */
    private static final Map<String, String> KAFKA_DEFAULTS = Map.of(
        "default.replication.factor", "1",
        "min.insync.replicas", "1",
        "karst.group.new.partitions.from.start", "false");
    private static final String KRAFT_ONLY = "process.roles|controller\\.(quorum|listener).*|metadata.log.dir"
        + "|sasl.mechanism.controller.protocol|listener.name.controller.*|zookeeper.*";
    /** A broker takes all settings of the test's controllers but these. */
    private static final String PER_NODE =
        "node.id|broker.id|broker.rack|log.dirs?|.*listener.*|ssl.*|sasl.*|security.*|principal.builder.class";

    final List<Relay> relays = new ArrayList<>();
    String firstListener;
    private final Node node;
    private final Cluster cluster;
    private final Map<String, String> values = new TreeMap<>(KAFKA_DEFAULTS);
    private final Map<String, String> protocols = new TreeMap<>(); // by listener

    Settings(Node node, Map<String, ?> given) throws Exception {
        this.node = node;
        cluster = node.cluster;
        cluster.controllerSettings.forEach((key, value) -> {
            if (!key.matches(PER_NODE)) set(key, value);
        });
        given.forEach(this::set);
        // Karst forgets idle producers when it checks retention.
        String expiryInterval = values.get("producer.id.expiration.check.interval.ms");
        if (expiryInterval != null) values.putIfAbsent("log.retention.check.interval.ms", expiryInterval);
        replacePlugIns();
        setListeners();
        remove(KRAFT_ONLY);
        setMembership();
    }

    String get(String key) {
        return values.getOrDefault(key, "");
    }

    boolean hasAuthorizer() {
        return !get("authorizer.class.name").isEmpty();
    }

    List<File> logDirs() {
        return list(values.containsKey("log.dirs") ? "log.dirs" : "log.dir").stream()
            .map(dir -> new File(dir).getAbsoluteFile()).toList();
    }

    void write(Path file) throws IOException {
        try (var out = Files.newBufferedWriter(file)) {
            Utils.mkProperties(values).store(out, null);
        }
    }

    @Override
    public String toString() {
        return values.toString().replaceAll("(?s)-----BEGIN.*?-----\\n(?=[,}])", "PEM");
    }

    private void replacePlugIns() throws IOException {
        // The tests of SCRAM requests bring an authorizer that allows them everything.
        if (get("authorizer.class.name").contains("CredentialsTest$")) {
            remove("authorizer.class.name|principal.builder.class");
        }
        if (get("remote.log.storage.system.enable").equals("true")) {
            remove("remote.log.*class.name");
            Path store = Files.createDirectories(cluster.trial.dir.resolve(cluster.filePrefix + ".store"));
            set("karst.store", "file://" + store);
        }
    }

    private void setMembership() {
        set("karst.data", node.file("data"));
        set("karst.log.format", "text");
        set("karst.http.addr", "");
        set("karst.cluster.id", cluster.id);
        set("karst.cluster.addr", "127.0.0.1:" + node.port("cluster"));
        set("karst.gossip.addr", "127.0.0.1:" + node.port("gossip"));
        if (cluster.founder == node) {
            set("karst.bootstrap", true);
        } else {
            set("karst.join", cluster.members().stream().map(other -> "127.0.0.1:" + other.port("gossip")).toList());
        }
    }

    /** Gives the test's listeners fixed ports, drops those of controllers, and adds the adapter's own. */
    private void setListeners() throws Exception {
        for (String entry : list("listener.security.protocol.map")) {
            String[] pair = entry.toUpperCase().split(":");
            protocols.put(pair[0], pair[1]);
        }
        List<String> ofControllers = list("controller.listener.names");
        protocols.keySet().removeAll(ofControllers);
        List<String> listeners = list("listeners");
        remove("listeners|advertised.listeners");
        String builder = values.remove("principal.builder.class");
        boolean relayed = builder != null && !builder.endsWith(".DefaultKafkaPrincipalBuilder");
        for (String listener : listeners) {
            String name = listener.split(":")[0].toUpperCase();
            if (ofControllers.contains(name)) continue;
            if (!listener.endsWith(":0")) node.setPort(name, Integer.parseInt(listener.replaceAll(".*:", "")));
            protocols.putIfAbsent(name, name);
            if (protocols.get(name).startsWith("SASL")) setLogins();
            addListener(name, relayed ? addRelay(name, builder) : node.port(name));
        }
        addListener(OWN_LISTENER, node.port(OWN_LISTENER));
        protocols.put(OWN_LISTENER, "PLAINTEXT");
        if (hasAuthorizer()) {
            acceptUnsignedTokens(OWN_LISTENER);
            append("super.users", ";", "User:" + OWN_USER);
        }
        set("listener.security.protocol.map", text(protocols.entrySet()).replace('=', ':'));
    }

    private void addListener(String name, int boundPort) {
        if (firstListener == null) firstListener = name;
        append("listeners", ",", name + "://localhost:" + boundPort);
        append("advertised.listeners", ",", name + "://localhost:" + node.port(name));
    }

    /** Puts a relay on the listener's port, and returns the port that the broker binds instead. */
    private int addRelay(String listener, String builderClass) throws ReflectiveOperationException {
        if (!protocols.get(listener).equals("PLAINTEXT")) {
            throw cluster.trial.needsInternals("a Java class in the broker, principal.builder.class");
        }
        var builder = (KafkaPrincipalBuilder) Class.forName(builderClass).getConstructor().newInstance();
        var context = new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener);
        int brokerPort = node.port("behind " + listener);
        relays.add(new Relay(node.port(listener), brokerPort, () -> builder.build(context).getName()));
        acceptUnsignedTokens(listener);
        return brokerPort;
    }

    private void acceptUnsignedTokens(String listener) {
        protocols.put(listener, "SASL_PLAINTEXT");
        set("listener.name." + listener.toLowerCase() + ".sasl.enabled.mechanisms", "OAUTHBEARER");
        set("karst.sasl.oauthbearer.unsecured", true);
        set("karst.sasl.oauthbearer.shared.users", "User:*");
    }

    /** Passes on the test's JAAS file, and creates the SCRAM user that Kafka would get when it is formatted. */
    private void setLogins() {
        String jaas = System.getProperty("java.security.auth.login.config");
        if (jaas == null) return;
        set("karst.sasl.jaas.file", jaas);
        var modules = Configuration.getConfiguration().getAppConfigurationEntry("KafkaServer");
        if (modules == null) return;
        for (var module : modules) {
            if (module.getLoginModuleName().contains("OAuthBearer")) set("karst.sasl.oauthbearer.unsecured", true);
            if (module.getLoginModuleName().contains("Scram")) {
                set("karst.client.users", module.getOptions().get("username"));
                set("karst.client.passwords", module.getOptions().get("password"));
            }
        }
    }

    private List<String> list(String key) {
        return get(key).isEmpty() ? List.of() : List.of(get(key).split("\\s*,\\s*"));
    }

    private void set(String key, Object value) {
        if (value != null) values.put(key, text(value));
    }

    private void append(String key, String separator, String item) {
        values.merge(key, item, (old, added) -> old + separator + added);
    }

    private void remove(String keys) {
        values.keySet().removeIf(key -> key.matches(keys));
    }

    private static String text(Object value) {
        if (value instanceof Password password) return password.value();
        if (value instanceof Class<?> type) return type.getName();
        if (value instanceof Collection<?> all) return String.join(",", all.stream().map(Settings::text).toList());
        return value.toString();
    }
}
