package adapter;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.io.File;
import java.util.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.message.DescribeDelegationTokenRequestData;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.requests.DescribeDelegationTokenResponse;
import org.apache.kafka.common.utils.Utils;

/** A fake of BrokerServer, and of those of its parts for which it returns itself. */
public record Broker(Shared sharedServer, Node node) {
    public Object dataPlaneRequestProcessor() { return this; }
    public Object groupConfigManager() { return this; }
    public Object groupCoordinator() { return this; }
    public Object lifecycleManager() { return this; }
    public Object logManager() { return this; }
    public Object replicaManager() { return this; }
    public Object socketServer() { return this; }

    public void startup() throws Exception { node.cluster.start(node, config().originals()); }
    public void shutdown() throws Exception { node.stop(); }
    public void awaitShutdown() { }
    public boolean isShutdown() { return !node.up; }
    public String brokerState() { return node.up ? "RUNNING" : "NOT_RUNNING"; }
    public Object initialUnfenceFuture() { return completedFuture(null); }

    public AbstractConfig config() { return sharedServer.config(); }
    public int brokerId() { return node.id; }
    public int localBrokerId() { return node.id; }
    public String clusterId() { return node.cluster.id; }
    public int boundPort(ListenerName name) { return node.port(name.value().toUpperCase()); }
    public List<File> liveLogDirs() { return node.settings.logDirs(); }
    public Acls authorizer() { return Acls.of(node); }
    public Acls authorizerPlugin() { return authorizer(); }
    public Metadata metadataCache() { return new Metadata(node); }
    public Properties groupConfig(String group) { return metadataCache().settings(Metadata.GROUP, group); }

    public boolean isConsumerGroupProtocolEnabled() {
        String protocols = node.settings.get("group.coordinator.rebalance.protocols");
        return protocols.isEmpty() || protocols.contains("consumer");
    }

    /** Tests create __consumer_offsets themselves, with these settings. */
    public Properties groupMetadataTopicConfigs() {
        return Utils.mkProperties(
            Map.of("cleanup.policy", "compact", "compression.type", "producer", "segment.bytes", "104857600"));
    }

    /** Only a super user can list the tokens of others. */
    public Object tokenCache() {
        if (!node.settings.hasAuthorizer()) throw node.cluster.trial.needsInternals("BrokerServer.tokenCache");
        return this;
    }

    public Object tokens() {
        var request = new DescribeDelegationTokenRequestData().setOwners(null);
        return new DescribeDelegationTokenResponse(node.ask(request, 3)).tokens();
    }

    public Replica localLog(TopicPartition id) { return getLog(id); }
    public Replica localLogOrException(TopicPartition id) { return Objects.requireNonNull(getLog(id), "no log " + id); }

    public Replica getLog(TopicPartition id) {
        var replica = new Replica(node, id);
        return replica.dir() != null ? replica : onlinePartition(id);
    }

    public Replica getLog(TopicPartition id, Boolean future) {
        if (future) throw node.cluster.trial.needsInternals("a future log");
        return getLog(id);
    }

    public Replica onlinePartition(TopicPartition id) {
        var state = node.up ? metadataCache().partition(id.topic(), id.partition()) : null;
        return state != null && state.replicaNodes().contains(node.id) ? new Replica(node, id) : null;
    }
}
