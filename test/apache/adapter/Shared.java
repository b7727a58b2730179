package adapter;

import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.metadata.properties.MetaPropertiesEnsemble;

/** A fake of SharedServer, which brings a node's settings and cluster id, and of its MetadataLoader. */
public record Shared(AbstractConfig config, MetaPropertiesEnsemble metaPropsEnsemble) {
    public void stopForBroker() { }
    public void stopForController() { }
    public Object loader() { return this; }

    /** Tests wait until this reaches {@link Controller#endOffset}, which does the waiting instead. */
    public long lastAppliedOffset() { return 0; }
}
