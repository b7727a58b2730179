package config

import "time"

// Mirror holds a broker's settings for mirrors.
type Mirror struct {
	Key           string        // karst.mirror.key; empty: secrets are rejected
	Refresh       time.Duration // mirror.metadata.refresh.interval.ms
	DeleteDelay   time.Duration // karst.mirror.delete.delay.ms
	Fetchers      int           // mirror.num.replica.fetchers
	ThrottledRate int64         // mirror.replication.throttled.rate, in bytes per second
	TokenURLs     []string      // karst.sasl.oauthbearer.allowed.urls
	AWSHosts      []string      // karst.mirror.aws.allowed.hosts
}

// ResolveMirror returns the effective settings for mirrors. Each value was validated when it was
// set.
func ResolveMirror(l Layers) Mirror { return (&parser{layers: &l, scope: ScopeBroker}).mirror() }

func (p *parser) mirror() Mirror {
	return Mirror{
		Key:           p.string("karst.mirror.key"),
		Refresh:       p.duration("mirror.metadata.refresh.interval.ms"),
		DeleteDelay:   p.duration("karst.mirror.delete.delay.ms"),
		Fetchers:      int(p.int32("mirror.num.replica.fetchers")),
		ThrottledRate: p.int64("mirror.replication.throttled.rate"),
		TokenURLs:     SplitList(p.string("karst.sasl.oauthbearer.allowed.urls")),
		AWSHosts:      SplitList(p.string("karst.mirror.aws.allowed.hosts")),
	}
}
