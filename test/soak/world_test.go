package soak

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

// These are the intervals that the checker has to know. The others are in commonSettings.
const (
	tombstoneRetention   = 4 * time.Second
	producerExpiry       = 20 * time.Second
	offsetRetention      = 2 * time.Minute
	tokenLifetime        = 15 * time.Second
	shareLockDuration    = 3 * time.Second // of the share group
	maxCompactionLag     = 5 * time.Second // max.compaction.lag.ms
	mirrorPollInterval   = time.Second
	mirrorSilenceTimeout = 15 * time.Second // by a mirror; no setting shortens it
)

const password = "a password of at least 32 characters"

// mainRacks has a rack with two brokers, so that the choice of the voters matters.
var mainRacks = []string{"east", "east", "north", "west"}

// world is the environment that one seed generates: the sites, the applications and the model of
// their expected state.
type world struct {
	*soakRun
	*model
	t     *testing.T
	seed  uint64
	rng   *rand.Rand // for the operator; faults and applications have their own
	began time.Time
	dir   string

	settings      []string // of all brokers
	usesFsync     bool     // they have karst.durability=fsync
	binary        string   // with which brokers start
	main, standby *site
	live, other   *site         // the clients use live
	mirrored      bool          // a mirror copies live to other
	mirrorDelay   time.Duration // the mirror's deletion delay
	caughtUp      time.Time     // the mirror has everything that was acknowledged by then

	bucket     *s3test.Server
	objects    objstore.Store // the same, without faults
	store      []string       // the broker settings for the object store
	roots      *x509.CertPool
	httpClient *http.Client

	apps        []*app
	operatorApp *app // the operator's own writes

	token        token     // the last one
	triedExpired time.Time // the last authentication with an expired one

	nemesis
	monitor
	reporter
}

// A drill restores a backup into a site of its own.
const mainSite, standbySite, drillSite = "main", "standby", "drill"

// site is a cluster.
type site struct {
	name     string
	brokers  []*broker
	settings []string
	lastID   int
	lost     bool // it is down until the operator starts it
	// seeds are the clients' bootstrap servers, one in each rack. They never change.
	seeds   []string
	webhook *webhook // nil for a drill
}

type broker struct {
	*proc.Broker
	site     *site
	id, host int
	rack     string
	address  string // without a port
	machine  string // the directory that holds its disk
	logRead  int    // how much of its log has been checked
	seen     processState
}

func (b *broker) String() string { return fmt.Sprintf("%s %d", b.site.name, b.id) }

func ms(d time.Duration) string { return fmt.Sprint(d.Milliseconds()) }

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// randomSeconds returns a random duration between least and most seconds.
func randomSeconds(rng *rand.Rand, least, most float64) time.Duration {
	return time.Duration((least + rng.Float64()*(most-least)) * float64(time.Second)).Round(100 * time.Millisecond)
}

var commonSettings = []string{
	"karst.admin.user=admin", "karst.admin.password=" + password, "karst.mirror.key=" + password,
	"delegation.token.secret.key=" + password, "sasl.enabled.mechanisms=SCRAM-SHA-256",
	"karst.metrics.public=true", "karst.log.format=json", "auto.create.topics.enable=false",
	"offsets.topic.num.partitions=2", "share.coordinator.state.topic.num.partitions=1",

	longRetention,
	"log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=1000", "log.cleaner.backoff.ms=1000",
	"log.cleaner.min.cleanable.ratio=0.01", "log.cleaner.delete.retention.ms=" + ms(tombstoneRetention),
	"producer.id.expiration.ms=" + ms(producerExpiry), "transactional.id.expiration.ms=20000",
	"transaction.remove.expired.transaction.cleanup.interval.ms=2000",
	"transaction.abort.timed.out.transaction.cleanup.interval.ms=1000",
	fmt.Sprint("offsets.retention.minutes=", offsetRetention.Minutes()), "offsets.retention.check.interval.ms=5000",
	"delegation.token.expiry.time.ms=" + ms(tokenLifetime), "delegation.token.expiry.check.interval.ms=2000",
	"mirror.metadata.refresh.interval.ms=" + ms(mirrorPollInterval), "karst.scrub.interval.ms=60000",
	"replica.lag.time.max.ms=5000", "leader.imbalance.check.interval.seconds=10", "karst.balance.interval.ms=10000",

	"group.initial.rebalance.delay.ms=0", "group.share.delivery.count.limit=10",
	"group.share.min.record.lock.duration.ms=" + ms(shareLockDuration), "group.share.record.lock.duration.ms=" + ms(shareLockDuration),
	"group.consumer.min.session.timeout.ms=6000", "group.consumer.session.timeout.ms=6000",
	"group.consumer.min.heartbeat.interval.ms=1000", "group.consumer.heartbeat.interval.ms=1000",
	"group.share.min.session.timeout.ms=6000", "group.share.session.timeout.ms=6000",
	"group.share.min.heartbeat.interval.ms=1000", "group.share.heartbeat.interval.ms=1000",
}

var backupSettings = []string{
	"karst.backup=true", "karst.backup.interval.ms=10000", "karst.backup.retention.ms=25000",
	"karst.store.sweep.interval.ms=5000", "karst.store.upload.interval.ms=10000",
	"remote.log.manager.task.interval.ms=1000",
}

// newWorld generates a world from a seed. It starts no broker.
func newWorld(t *testing.T, l *soakRun, seed uint64) *world {
	w := &world{
		soakRun: l, model: &model{topics: map[string]*topic{}, registers: map[string]*register{}, queue: newQueue()},
		t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), began: time.Now(), dir: t.TempDir(),
		faultRNG: rand.New(rand.NewPCG(seed, 1)), binary: l.binaryUnderTest, roots: x509.NewCertPool(),
	}
	w.counters = map[string]float64{}
	w.httpClient = &http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: w.tls()}}
	t.Cleanup(w.httpClient.CloseIdleConnections)
	w.makeMachinesDir()
	w.startStore()
	w.usesFsync = pick(w.rng, false, true, true, true)
	w.mirrorDelay = randomSeconds(w.rng, 15, 40)
	durability := map[bool]string{false: "cache", true: "fsync"}[w.usesFsync] // explicit, also for the previous release
	drawn := []string{
		"log.roll.ms=" + ms(randomSeconds(w.rng, 3, 6)), "karst.mirror.delete.delay.ms=" + ms(w.mirrorDelay),
		"karst.durability=" + durability, "karst.balance=" + pick(w.rng, "off", "auto"),
	}
	w.settings = slices.Concat(commonSettings, drawn)
	if w.requires(setUpHeading, upgrade.name) {
		w.binary = proc.PreviousReleaseBinary(t)
	}
	for _, name := range []string{mainSite, standbySite, drillSite} {
		w.createCA(&site{name: name})
	}
	w.main = w.newSite(mainSite, mainRacks, slices.Concat(w.store, backupSettings)...)
	w.standby = w.newSite(standbySite, mainRacks[pick(w.rng, 1, 3, 3):])
	w.live, w.other = w.main, w.standby
	w.logStep("%d and %d brokers, with %s", len(w.main.brokers), len(w.standby.brokers), strings.Join(drawn, " "))
	return w
}

func (w *world) tls() *tls.Config { return &tls.Config{RootCAs: w.roots} }

// serve starts an HTTP server where the brokers can reach it.
func (w *world) serve(h http.Handler) (url string) {
	host := "127.0.0.1"
	if network.InHubNamespace() {
		host = network.HubAddress
	}
	listener, err := net.Listen("tcp", host+":0")
	w.must(err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: h}}
	server.Start()
	w.t.Cleanup(server.Close)
	return server.URL
}

// startStore serves a bucket where the brokers can reach it.
func (w *world) startStore() {
	w.bucket = s3test.Start(w.t)
	w.objects = w.bucket.DirectClient(nil) // it only lists and deletes, so it needs no key
	settings := w.bucket.BrokerSettings()
	if network.InHubNamespace() {
		settings["karst.store.endpoint"] = w.serve(w.bucket)
	}
	settings["karst.store.key"] = filepath.Join(w.dir, "store.key")
	w.must(os.WriteFile(settings["karst.store.key"], []byte(strings.Repeat("karst123", 5)+"key="), 0o600))
	for name, value := range settings {
		w.store = append(w.store, name+"="+value)
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) certs(s *site) string { return filepath.Join(w.dir, s.name+"-certs") }

// adminConfigPath returns the file of client properties with which the administrator connects to a
// site.
func (w *world) adminConfigPath(s *site) string { return filepath.Join(w.dir, s.name+".properties") }

func (w *world) newSite(name string, racks []string, settings ...string) *site {
	s := &site{name: name, settings: settings}
	if name != drillSite {
		s.webhook = w.newWebhook()
	}
	for _, rack := range racks {
		if b := w.newBroker(s, rack); len(b.zone()) == 1 {
			s.seeds = append(s.seeds, b.Addr)
		}
	}
	for _, b := range s.brokers {
		w.setFlags(b, "--bootstrap-expect", fmt.Sprint(len(racks)))
	}
	return s
}

// createCA creates the CA of a site, and the administrator's client properties. It must run before
// any client exists, because all clients share one pool of CA certificates.
func (w *world) createCA(s *site) {
	w.must(w.runKctl(nil, "cluster", "certs", "localhost", "--dir", w.certs(s)).err())
	w.discardCertificates(&broker{site: s, address: "localhost"})
	authority, err := os.ReadFile(filepath.Join(w.certs(s), "ca.pem"))
	w.must(err)
	w.roots.AppendCertsFromPEM(authority)
	w.must(os.WriteFile(w.adminConfigPath(s), fmt.Appendf(nil, "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n"+
		"sasl.username=admin\nsasl.password=%s\nssl.ca.location=%s/ca.pem\n", password, w.certs(s)), 0o600))
}

// newBroker gives a site one more broker, with a machine and certificates of its own.
func (w *world) newBroker(s *site, rack string) *broker {
	s.lastID++
	b := &broker{site: s, id: s.lastID, rack: rack}
	w.buildMachine(b)
	var o proc.Options
	if network.InHubNamespace() {
		o = network.BrokerOptionsForHost(b.host)
	}
	o.Data, o.Clustered, o.Env = filepath.Join(b.disk(), "data"), true, w.environment()
	o.Settings, o.Quiet = slices.Concat(w.settings, s.settings, []string{"broker.rack=" + rack}), true
	b.Broker = proc.New(w.t, o)
	if s.webhook != nil {
		b.AddSettings("karst.notify.url=" + s.webhook.url)
	}
	w.install(b, w.binary)
	w.issueCertificates(b)
	s.brokers = append(s.brokers, b)
	w.setFlags(b)
	return b
}

// issueCertificates issues the certificates for a broker's address.
func (w *world) issueCertificates(b *broker) {
	b.address, _, _ = net.SplitHostPort(b.Addr)
	b.Listeners, b.HTTP = "SASL_SSL://"+b.Addr, "https://"+b.HTTP
	w.must(w.runKctl(nil, "cluster", "certs", b.address, "--dir", w.certs(b.site)).err())
}

func (w *world) discardCertificates(b *broker) {
	w.must(os.RemoveAll(filepath.Join(w.certs(b.site), b.address)))
}

// pickNonSeedBroker returns a random broker of the main site that is not a bootstrap server.
func (w *world) pickNonSeedBroker() *broker {
	return pick(w.rng, slices.DeleteFunc(slices.Clone(w.main.brokers), (*broker).isSeed)...)
}

func (b *broker) isSeed() bool { return slices.Contains(b.site.seeds, b.Addr) }

func (w *world) setFlags(b *broker, more ...string) {
	var join []string
	for _, o := range b.site.brokers {
		join = append(join, o.Gossip)
	}
	b.SetFlags(append(more, "--id", fmt.Sprint(b.id), "--join", strings.Join(join, ","),
		"--config", filepath.Join(w.certs(b.site), b.address, "server.properties"))...)
}

// environment isolates processes from this machine's profiles, credentials and proxies.
func (w *world) environment() []string {
	return []string{"HOME=" + w.dir, "XDG_CONFIG_HOME=" + w.dir, "AWS_EC2_METADATA_DISABLED=true", "NO_PROXY=*"}
}

// brokers lists those of both sites.
func (w *world) brokers() (all []*broker) {
	for _, s := range []*site{w.main, w.standby} {
		if s != nil {
			all = append(all, s.brokers...)
		}
	}
	return all
}

// launch starts the brokers that do not run.
func (w *world) launch(brokers ...*broker) {
	for _, b := range brokers {
		if !b.Running() {
			b.StartWithoutWaiting()
		}
	}
}

// start launches brokers, and waits until all serve clients.
func (w *world) start(brokers ...*broker) {
	w.launch(brokers...)
	for _, b := range brokers {
		w.retryUntil(invRecovery, func() error {
			if !b.Running() && !w.hasFault(b) {
				w.abortWithViolation(invRecovery, "broker %s ends at its start: %s", b, lastLine(b.Log()))
			}
			return errorUnless(b.ReportedReady(), "broker %s does not serve clients: %s", b, lastLine(b.Log()))
		})
	}
}

// stop shuts a broker down cleanly.
func (w *world) stop(b *broker) {
	w.logStep("stop %s", b)
	w.protect(b)
	b.Signal(syscall.SIGTERM)
	w.retryUntil(invRecovery, func() error { return errorUnless(!b.Running(), "broker %s does not stop", b) })
}

// failSite kills all brokers of a site, and marks the site as lost.
func (w *world) failSite(s *site) {
	w.protect(s.brokers...)
	s.lost = true
	for _, b := range s.brokers {
		b.Kill()
	}
}

func (w *world) restartFailedSite(s *site) {
	w.start(s.brokers...)
	s.lost = false
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:]
}
