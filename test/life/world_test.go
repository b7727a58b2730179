package life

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

	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/objects/objectstest/s3test"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

// These are the periods that the judge has to know. The others are in commonSettings.
const (
	tombstonesLast = 4 * time.Second
	producersLast  = 20 * time.Second
	offsetsLast    = 2 * time.Minute
	tokensLast     = 15 * time.Second
	erasedWithin   = 5 * time.Second // max.compaction.lag.ms
	mirrorPolls    = time.Second
)

const (
	hosts    = 9 // five for the main site, three for the standby, and one for drills
	password = "a password of at least 32 characters"
)

// world is one life: the sites, the applications and all that is known of them.
type world struct {
	*ledger
	t     *testing.T
	seed  uint64
	dice  *rand.Rand // for the operator; faults and applications have their own
	began time.Time
	dir   string
	tally *tally

	settings      []string // of all brokers
	binary        string   // with which brokers start
	main, standby *site
	live, other   *site         // the clients use live
	mirrored      bool          // a mirror copies live to other
	mirrorDelay   time.Duration // for which it holds deletions back
	caughtUp      time.Time     // the copy has all that was known then

	bucket  *s3test.Server
	objects objects.Store // the same, without faults
	store   []string      // the settings that name it
	roots   *x509.CertPool
	web     *http.Client

	apps      []*app
	hasCopier bool
	delivered map[int64]bool // to the share group; the ledger's lock guards it
	token     token          // the last one

	nemesis
	watch
	report
}

// drillSite names the cluster into which a drill restores a backup.
const drillSite = "drill"

// site is a cluster.
type site struct {
	name     string
	brokers  []*broker
	settings []string
	lastID   int
	lost     bool // it is down until the operator starts it
	// seeds are the addresses that clients are given. They never change.
	seeds []string
}

type broker struct {
	*proc.Broker
	site     *site
	id, host int
	address  string // without a port
	disk     string // the directory that holds its data
	logRead  int    // how much of its log the judge has read
}

func (b *broker) String() string { return fmt.Sprintf("%s %d", b.site.name, b.id) }

func ms(d time.Duration) string { return fmt.Sprint(d.Milliseconds()) }

func pick[T any](dice *rand.Rand, choices ...T) T { return choices[dice.IntN(len(choices))] }

// seconds draws a time from least to most seconds.
func seconds(dice *rand.Rand, least, most float64) time.Duration {
	return time.Duration((least + dice.Float64()*(most-least)) * float64(time.Second)).Round(100 * time.Millisecond)
}

var commonSettings = []string{
	"karst.admin.user=admin", "karst.admin.password=" + password, "karst.mirror.key=" + password,
	"delegation.token.secret.key=" + password, "sasl.enabled.mechanisms=SCRAM-SHA-256",
	"karst.metrics.public=true", "karst.log.format=json", "auto.create.topics.enable=false",
	"offsets.topic.num.partitions=2", "share.coordinator.state.topic.num.partitions=1",

	"log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=1000", "log.cleaner.backoff.ms=1000",
	"log.cleaner.min.cleanable.ratio=0.01", "log.cleaner.delete.retention.ms=" + ms(tombstonesLast),
	"producer.id.expiration.ms=" + ms(producersLast), "transactional.id.expiration.ms=20000",
	"transaction.remove.expired.transaction.cleanup.interval.ms=2000",
	"transaction.abort.timed.out.transaction.cleanup.interval.ms=1000",
	fmt.Sprint("offsets.retention.minutes=", offsetsLast.Minutes()), "offsets.retention.check.interval.ms=5000",
	"delegation.token.expiry.time.ms=" + ms(tokensLast), "delegation.token.expiry.check.interval.ms=2000",
	"mirror.metadata.refresh.interval.ms=" + ms(mirrorPolls), "karst.scrub.interval.ms=60000",
	"replica.lag.time.max.ms=5000", "leader.imbalance.check.interval.seconds=10", "karst.balance.interval.ms=10000",

	"group.initial.rebalance.delay.ms=0", "group.share.delivery.count.limit=10",
	"group.share.min.record.lock.duration.ms=3000", "group.share.record.lock.duration.ms=3000",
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

// newWorld draws a world. Nothing runs yet.
func newWorld(t *testing.T, seed uint64, counts *tally) *world {
	w := &world{
		ledger: &ledger{topics: map[string]*topic{}, facts: map[string]*fact{}}, delivered: map[int64]bool{},
		t: t, seed: seed, dice: rand.New(rand.NewPCG(seed, 0)), began: time.Now(), dir: t.TempDir(), tally: counts,
		nemesis: nemesis{faultDice: rand.New(rand.NewPCG(seed, 1))}, binary: proc.Binary(t), roots: x509.NewCertPool(),
	}
	w.web = &http.Client{Timeout: requestTime, Transport: &http.Transport{TLSClientConfig: w.tls()}}
	t.Cleanup(w.web.CloseIdleConnections)
	w.startStore()
	w.mirrorDelay = seconds(w.dice, 20, 120)
	drawn := []string{
		"log.roll.ms=" + ms(seconds(w.dice, 1.5, 4)), "karst.mirror.delete.delay.ms=" + ms(w.mirrorDelay),
		"karst.durability=" + pick(w.dice, "cache", "cache", "fsync"), "karst.balance=" + pick(w.dice, "off", "auto"),
		"karst.journal.min.partitions=" + pick(w.dice, "4", "50"),
	}
	w.settings = slices.Concat(commonSettings, drawn)
	if w.dice.IntN(3) == 0 {
		_, w.binary = proc.LastRelease(t)
	}
	w.main = w.newSite("main", pick(w.dice, 3, 3, 4, 5), slices.Concat(w.store, backupSettings)...)
	w.standby = w.newSite("standby", pick(w.dice, 1, 1, 3))
	w.live, w.other, w.hasCopier = w.main, w.standby, w.dice.IntN(3) > 0
	w.tell("%d and %d brokers, with %s", len(w.main.brokers), len(w.standby.brokers), strings.Join(drawn, " "))
	return w
}

func (w *world) tls() *tls.Config { return &tls.Config{RootCAs: w.roots} }

// startStore serves a bucket where the brokers can reach it.
func (w *world) startStore() {
	w.bucket = s3test.Start(w.t)
	w.objects = w.bucket.Store(nil) // it only lists and deletes, so it needs no key
	settings := w.bucket.Settings()
	if network.Joined() {
		listener, err := net.Listen("tcp", network.Hub+":0")
		w.check(err)
		server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: w.bucket}}
		server.Start()
		w.t.Cleanup(server.Close)
		settings["karst.store.endpoint"] = server.URL
	}
	settings["karst.store.key"] = filepath.Join(w.dir, "store.key")
	w.check(os.WriteFile(settings["karst.store.key"], []byte(strings.Repeat("karst123", 5)+"key="), 0o600))
	for name, value := range settings {
		w.store = append(w.store, name+"="+value)
	}
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) certs(s *site) string { return filepath.Join(w.dir, s.name+"-certs") }

// login is the file of client properties with which the administrator reaches a site.
func (w *world) login(s *site) string { return filepath.Join(w.dir, s.name+".properties") }

func (w *world) newSite(name string, brokers int, settings ...string) *site {
	s := &site{name: name, settings: settings}
	for range brokers {
		s.seeds = append(s.seeds, w.newBroker(s).Addr)
	}
	for _, b := range s.brokers {
		w.setFlags(b, "--bootstrap-expect", fmt.Sprint(brokers))
	}
	authority, err := os.ReadFile(filepath.Join(w.certs(s), "ca.pem"))
	w.check(err)
	w.roots.AppendCertsFromPEM(authority)
	w.check(os.WriteFile(w.login(s), fmt.Appendf(nil, "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n"+
		"sasl.username=admin\nsasl.password=%s\nssl.ca.location=%s/ca.pem\n", password, w.certs(s)), 0o600))
	return s
}

// newBroker gives a site one more broker, with a host, a disk and certificates of its own.
func (w *world) newBroker(s *site) *broker {
	s.lastID++
	b := &broker{site: s, id: s.lastID, host: 1, disk: w.t.TempDir()}
	if s.name == drillSite { // clients still write to the address of a broker that was removed
		b.host = hosts
	}
	for slices.ContainsFunc(slices.Concat(w.brokers(), s.brokers), func(o *broker) bool { return o.host == b.host }) {
		b.host++
	}
	var o proc.Options
	if network.Joined() {
		o = network.On(b.host)
		w.check(syscall.Mount("tmpfs", b.disk, "tmpfs", 0, fmt.Sprint("size=", diskBytes)))
		w.t.Cleanup(func() { _ = syscall.Unmount(b.disk, syscall.MNT_DETACH) })
	}
	o.Data, o.Together, o.Binary, o.Env = filepath.Join(b.disk, "data"), true, w.binary, w.environment()
	o.Settings, o.Quiet = slices.Concat(w.settings, s.settings), true
	b.Broker = proc.New(w.t, o)
	b.address, _, _ = net.SplitHostPort(b.Addr)
	b.Listeners, b.HTTP = "SASL_SSL://"+b.Addr, "https://"+b.HTTP
	if a := w.run(nil, "cluster", "certs", b.address, "--dir", w.certs(s)); a.status != 0 {
		w.t.Fatal(a)
	}
	s.brokers = append(s.brokers, b)
	w.setFlags(b)
	return b
}

func (w *world) setFlags(b *broker, more ...string) {
	var join []string
	for _, o := range b.site.brokers {
		join = append(join, o.Gossip)
	}
	b.SetFlags(append(more, "--id", fmt.Sprint(b.id), "--join", strings.Join(join, ","),
		"--config", filepath.Join(w.certs(b.site), b.address, "server.properties"))...)
}

// environment keeps processes from this machine's profiles, credentials and proxies.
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

// start starts the brokers that do not run, and waits until all serve clients.
func (w *world) start(brokers ...*broker) {
	for _, b := range brokers {
		if !b.Running() {
			b.Launch()
		}
	}
	for _, b := range brokers {
		w.until(recovers, func() error {
			if !b.Running() && !w.suffers(b) {
				w.deadEnd(recovers, "broker %s ends at its start: %s", b, lastLine(b.Log()))
			}
			return unless(b.Served(), "broker %s does not serve clients: %s", b, lastLine(b.Log()))
		})
	}
}

// stop ends a broker cleanly.
func (w *world) stop(b *broker) {
	w.spare(b)
	w.explain(brokerAway)
	b.Signal(syscall.SIGTERM)
	w.until(recovers, func() error { return unless(!b.Running(), "broker %s does not stop", b) })
}

// lose kills all brokers of a site.
func (w *world) lose(s *site) {
	w.spare(s.brokers...)
	w.explain(brokerAway)
	s.lost = true
	for _, b := range s.brokers {
		b.Kill()
	}
}

func (w *world) regain(s *site) {
	w.start(s.brokers...)
	s.lost = false
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:]
}
