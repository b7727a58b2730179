package config

import (
	"net/url"
	"path"
	"strings"
	"time"
)

// ObjectStore holds the location of the object store and the credentials for it. The options begin
// with karst.store.
type ObjectStore struct {
	URL                  string // s3://bucket/prefix or file:///directory; empty: there is no store
	Endpoint, Region     string // empty: from the environment, else those of AWS
	AccessKey, SecretKey string
	Role                 bool   // .credentials=role: web identity and the metadata services may be used
	CA                   string // a PEM file
	SSE                  string // server-side encryption: empty, AES256, aws:kms or aws:kms:KEY
	Key                  string // the keys that encrypt objects, or their file; empty: no encryption
	// Timeout is how long a request may make no progress.
	Timeout time.Duration
	// MarkerFile is a file that the node must create, so that it finds the same store after a
	// restart. Package internal/node/configload sets it for a store that comes from rsm.config.*.
	MarkerFile string
}

// Archive holds a broker's settings for tiering and backup.
type Archive struct {
	CacheBytes      int64         // karst.store.cache.bytes
	DataObjectBytes int64         // karst.store.piece.bytes
	BlockBytes      int64         // karst.store.block.bytes
	UploadInterval  time.Duration // karst.store.upload.interval.ms: the longest that a record waits
	TaskInterval    time.Duration // remote.log.manager.task.interval.ms
	GCInterval      time.Duration // karst.store.sweep.interval.ms

	// The following fields may change at run time; see ResolveArchive.
	CopyBytesPerSecond  int64         // remote.log.manager.copy.max.bytes.per.second; MaxInt64: no limit
	FetchBytesPerSecond int64         // remote.log.manager.fetch.max.bytes.per.second; MaxInt64: no limit
	BackupInterval      time.Duration // karst.backup.interval.ms; 0: only on request
	BackupRetention     time.Duration // karst.backup.retention.ms
}

// TopicArchive holds a topic's settings for tiering and backup. Without tiering, only Backup is
// set.
type TopicArchive struct {
	Backup       bool // karst.backup
	Tiered       bool // remote.storage.enable; Retention.Compact is then false
	CopyDisabled bool // remote.log.copy.disable
	// LocalAge and LocalBytes are local.retention.*, and at most retention.*; -1: no limit.
	LocalAge   time.Duration
	LocalBytes int64
	// CopyLag and CopyLagBytes are remote.copy.lag.* (KIP-1241). If both are 0, nothing is delayed.
	// Otherwise records are due once they are CopyLag old or CopyLagBytes behind the log's end, and
	// a condition of 0 does not count.
	CopyLag      time.Duration
	CopyLagBytes int64
}

// ResolveArchive returns the effective settings for tiering and backup. Each value was validated
// when it was set.
func ResolveArchive(l Layers) Archive { return (&parser{layers: &l, scope: ScopeBroker}).archive() }

// ParseObjectStore reads the settings of an object store, for a program that is not a broker.
func ParseObjectStore(static map[string]string) (ObjectStore, error) {
	p := parser{layers: &Layers{Static: static}, scope: ScopeBroker}
	s := p.store()
	return s, p.err
}

func (p *parser) archive() Archive {
	return Archive{
		CacheBytes:          p.int64("karst.store.cache.bytes"),
		DataObjectBytes:     p.int64("karst.store.piece.bytes"),
		BlockBytes:          p.int64("karst.store.block.bytes"),
		UploadInterval:      p.duration("karst.store.upload.interval.ms"),
		TaskInterval:        p.duration("remote.log.manager.task.interval.ms"),
		GCInterval:          p.duration("karst.store.sweep.interval.ms"),
		CopyBytesPerSecond:  p.int64("remote.log.manager.copy.max.bytes.per.second"),
		FetchBytesPerSecond: p.int64("remote.log.manager.fetch.max.bytes.per.second"),
		BackupInterval:      p.duration("karst.backup.interval.ms"),
		BackupRetention:     p.duration("karst.backup.retention.ms"),
	}
}

const storeOption, tieredOption, backupOption = "karst.store", "remote.storage.enable", "karst.backup"

func (p *parser) store() ObjectStore {
	s := ObjectStore{
		URL:       p.string(storeOption),
		Endpoint:  p.string("karst.store.endpoint"),
		Region:    p.string("karst.store.region"),
		AccessKey: p.string("karst.store.access.key"),
		SecretKey: p.string("karst.store.secret.key"),
		Role:      p.string("karst.store.credentials") == "role",
		CA:        p.string("karst.store.ca"),
		SSE:       p.string("karst.store.sse"),
		Key:       p.string("karst.store.key"),
		Timeout:   p.duration("karst.store.timeout.ms"),
	}
	if (s.AccessKey == "") != (s.SecretKey == "") {
		p.fail(&ConflictError{
			Names:  []string{"karst.store.access.key", "karst.store.secret.key"},
			Reason: "karst.store.access.key and karst.store.secret.key must be set together",
		})
	}
	return s
}

// StoreLocation is a parsed ObjectStore.URL.
type StoreLocation struct {
	Bucket string // empty: a directory
	Path   string // the directory, or the prefix without slashes around it
}

// ParseStoreLocation parses s3://bucket/prefix and file:///directory. Like S3 tools, it uses the
// path as written and does not decode percent escapes.
func ParseStoreLocation(text string) (StoreLocation, error) {
	l, reason := parseLocation(text)
	if reason != "" {
		return l, &ValueError{Name: storeOption, Value: text, Reason: reason, Sensitive: mayHaveCredentials(text)}
	}
	return l, nil
}

// mayHaveCredentials reports whether a URL may hold a password.
func mayHaveCredentials(text string) bool {
	return strings.ContainsAny(text, "@?") && !strings.HasPrefix(text, "file:///")
}

// IsSecretValue reports whether a value must not be displayed: it is a secret, or a URL that may
// contain one.
func (o Option) IsSecretValue(value string) bool {
	return o.Sensitive || (o.Valid == storeURL || o.Valid == endpointURL) && mayHaveCredentials(value)
}

func parseLocation(text string) (l StoreLocation, reason string) {
	scheme, rest, _ := strings.Cut(text, "://")
	bucket, prefix, _ := strings.Cut(rest, "/")
	prefix = strings.Trim(prefix, "/")
	switch {
	case strings.HasPrefix(text, "/"):
		return l, "A directory must be specified as file://" + text
	case scheme == "file" && !strings.HasPrefix(rest, "/"):
		return l, "A directory must be an absolute path, such as file:///mnt/karst"
	case scheme == "file":
		return StoreLocation{Path: path.Clean(rest)}, ""
	case scheme == "http" || scheme == "https":
		return l, "Expected s3://BUCKET/PREFIX; set the address of the S3 server with karst.store.endpoint"
	case scheme != "s3":
		return l, "Expected s3://BUCKET/PREFIX or file:///DIRECTORY"
	case mayHaveCredentials(rest) || strings.Contains(bucket, ":"):
		return l, "The URL must not contain credentials, a server address or query parameters; use " +
			"karst.store.access.key, karst.store.secret.key and karst.store.endpoint instead"
	case len(bucket) < 3 || len(bucket) > 63 || strings.ContainsFunc(bucket, notInBucketName):
		return l, "A bucket name must consist of 3 to 63 letters, digits, dots and hyphens"
	case prefix != "" && path.Clean("/"+prefix) != "/"+prefix:
		return l, "The prefix must not contain consecutive slashes or the path segments \".\" and \"..\""
	}
	return StoreLocation{Bucket: bucket, Path: prefix}, ""
}

func notInBucketName(r rune) bool {
	return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune(".-_", r))
}

// The descriptions of valid values that options.tsv gives for the two options that are URLs.
const storeURL, endpointURL = "s3://BUCKET/PREFIX, file:///DIRECTORY", "http[s]://HOST[:PORT]"

func checkLocation(v string) string {
	if v == "" {
		return ""
	}
	_, reason := parseLocation(v)
	return reason
}

func checkEndpoint(v string) string {
	u, err := url.Parse(v)
	if v == "" || err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" &&
		!mayHaveCredentials(v) && strings.Trim(u.Path, "/") == "" {
		return ""
	}
	return "Expected https://HOST[:PORT] or http://HOST[:PORT], without a bucket name or credentials"
}

func checkSSE(v string) string {
	if v == "" || v == "AES256" || v == "aws:kms" || strings.HasPrefix(v, "aws:kms:") {
		return ""
	}
	return "Expected AES256, aws:kms or aws:kms:KEY"
}

// inherit is the value of local.retention.* that stands for retention.*.
const inherit = -2

// topicArchive reads a topic's settings for tiering and backup. It also turns compaction off
// in r for a tiered topic, which could otherwise inherit compaction from a later change of the
// brokers' default.
func (p *parser) topicArchive(r *Retention) TopicArchive {
	a := TopicArchive{Backup: p.bool(backupOption), Tiered: p.bool(tieredOption)}
	if !a.Tiered {
		return a
	}
	r.Compact = false
	a.CopyDisabled = p.bool("remote.log.copy.disable")
	a.LocalAge, a.LocalBytes = r.Age, r.Bytes
	if p.int64("local.retention.ms") != inherit {
		a.LocalAge = stricterLimit(p.duration("local.retention.ms"), r.Age)
	}
	if n := p.int64("local.retention.bytes"); n != inherit {
		a.LocalBytes = stricterLimit(n, r.Bytes)
	}
	lag, bytes := p.duration("remote.copy.lag.ms"), p.int64("remote.copy.lag.bytes")
	if lag < 0 {
		lag = a.LocalAge
	}
	if bytes < 0 {
		bytes = a.LocalBytes
	}
	if lag != 0 && bytes != 0 {
		a.CopyLag, a.CopyLagBytes = max(0, lag), max(0, bytes)
	}
	return a
}

// stricterLimit returns the stricter of two limits. -1 means "no limit".
func stricterLimit[T ~int64](a, b T) T {
	if a < 0 || b < 0 {
		return max(a, b)
	}
	return min(a, b)
}
