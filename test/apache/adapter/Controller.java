package adapter;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.HashMap;
import org.apache.kafka.controller.ResultOrError;

/** A fake of ControllerServer and its parts. It has no process: any running broker responds. */
public record Controller(Shared sharedServer, Cluster cluster) {
    public Object controller() { return this; }
    public Object raftLog() { return this; }
    public Object raftManager() { return this; }
    public Object replicatedLog() { return this; }
    public Object socketServer() { return this; }

    public void startup() { }
    public void shutdown() { }
    public void awaitShutdown() { }
    public boolean isActive() { return true; }
    public Object config() { return sharedServer.config(); }
    public String clusterId() { return cluster.id; }
    public Object socketServerFirstBoundPortFuture() { return completedFuture(0); }
    public int boundPort() { return cluster.any().clientPort(); }
    public Acls authorizer() { return Acls.of(cluster.any()); }
    public Acls authorizerPlugin() { return authorizer(); }

    /** Tests ask for this to wait until all brokers have the newest metadata. */
    public long endOffset() {
        cluster.awaitSameMetadata();
        return 0;
    }

    public Object waitForReadyBrokers(Integer count) {
        assertTrue(Cluster.await(60, () -> metadata().all().brokers().size() >= count), "too few brokers are ready");
        return completedFuture(null);
    }

    public Object findAllTopicIds() {
        return completedFuture(metadata().topicIds());
    }

    public Object findTopicIds() {
        var found = new HashMap<String, Object>();
        metadata().topicIds().forEach((name, id) -> found.put(name, ResultOrError.of(id)));
        return completedFuture(found);
    }

    private Metadata metadata() {
        return new Metadata(cluster.any());
    }
}
