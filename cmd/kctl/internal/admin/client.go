// Package admin connects kctl's commands to a cluster.
//
// [LoadProperties] merges the client properties from the profile, the client file, the environment
// and the command line. [ChooseTargetCluster] selects the bootstrap addresses. [Connect] and [Open]
// then set up TLS and SASL and return a [Client], which embeds the ops.Client that implements the
// operations. A project's .kctl.yaml may use only the secrets in its own directory; see
// [UntrustedProfileFile].
//
// The package also has the flags and argument parsers that several commands share.
package admin

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/clientauth"
)

const DefaultBootstrapServer = "localhost:9092"

func ConnectionFlags() []cli.Flag {
	const where = "Connection"
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "bootstrap-server", Aliases: []string{"b"}, Category: where,
			Usage: "`HOST:PORT`: broker to connect to; repeatable or comma-separated (default: " +
				"KCTL_BOOTSTRAP_SERVER, or localhost:9092)",
		},
		&cli.StringSliceFlag{
			Name: "property", Aliases: []string{"X"}, Category: where,
			Usage: "`KEY=VALUE`: Kafka or librdkafka client property, such as security.protocol=SASL_SSL or " +
				"sasl.password=@FILE",
		},
		&cli.StringFlag{
			Name: "command-config", Category: where,
			Usage: "`FILE`: client properties file, in the format used by Kafka's tools (default: KCTL_COMMAND_CONFIG)",
		},
		&cli.StringFlag{
			Name: "profile", Category: where,
			Usage: "`NAME`: connection profile to use, or - for none (default: KCTL_PROFILE, or the current profile)",
		},
		&cli.StringFlag{Name: "timeout", Category: where, Usage: "`DURATION`: how long to wait for brokers to " +
			"respond and for changes to become visible (default: 30s)"},
	}
}

// Client is a connection to a cluster.
type Client struct {
	ops.Client
	Session *ui.Session
	Props   *Properties
	opts    []kgo.Opt
	dialer  *dialer
	profile string                   // the profile that selected this cluster, if any
	split   health.ClusterIDMismatch // set if the seeds belonged to different clusters at connect time
	// warnIfStale is called by Close. It is nil if the command needs no such warning.
	warnIfStale func()

	deriving sync.Mutex // kgo.NewClient writes to the codec list of an option, which callers may share
}

// Option changes how Connect and Open set up a client.
type Option func(*connectOptions)

type connectOptions struct {
	extra             []kgo.Opt
	noPing            bool
	noBrokers         bool
	noClusterWarnings bool
	writes            bool
}

// WithKgoOptions adds franz-go options to this client, but not to the clients derived from it.
func WithKgoOptions(opts ...kgo.Opt) Option {
	return func(o *connectOptions) { o.extra = append(o.extra, opts...) }
}

// WithoutPing is the Option for commands that report unreachable brokers themselves.
func WithoutPing(o *connectOptions) { o.noPing = true }

// WithoutBrokers is the Option for commands that need only the settings, and send no request.
func WithoutBrokers(o *connectOptions) { o.noPing, o.noBrokers = true, true }

// WithoutClusterWarnings turns off the warnings that the seeds belong to several clusters or that
// the cluster has no controller. It is for commands that report these problems in their own result.
func WithoutClusterWarnings(o *connectOptions) { o.noClusterWarnings = true }

// WithProfileNotice is the Option for commands that write records or offsets. At a terminal they
// first print which profile they use, as all mutating commands do.
func WithProfileNotice(o *connectOptions) { o.writes = true }

// Connect opens a client from the command's connection flags and checks that a broker responds.
//
// Every command connects here, so this is the one place that issues two warnings. If the seeds
// belong to different clusters, Connect warns immediately and uses only the first cluster, so that
// records are not spread randomly across clusters. If the cluster has no controller, Close warns,
// after the command has read its data. That warning marks the command's output as stale, or
// explains its error.
func Connect(s *ui.Session, c *cli.Context, options ...Option) (*Client, error) {
	var o connectOptions
	for _, apply := range options {
		apply(&o)
	}
	l, err := clientFromFlags(s, c)
	if err != nil {
		return nil, err
	}
	if !o.noBrokers {
		if s.ErrTTY && l.profile != "" && (o.writes || cmdline.KindOf(c.Command).IsChange()) {
			s.Info("using profile %s (%s)", l.profile, strings.Join(l.Seeds, ","))
		}
		l.warnOfUnusedSecurity(c.StringSlice("property"))
		o.extra = append(o.extra, kgo.SeedBrokers(l.chooseSeeds(c.Context, o)...))
	}
	if l.Kafka, err = l.Derive(o.extra...); err != nil {
		return nil, exit.Usagef("%s", err)
	}
	l.Admin = kadm.NewClient(l.Kafka)
	l.Admin.SetTimeoutMillis(int32(l.Timeout.Milliseconds()))
	if !o.noPing {
		if err := l.ping(c); err != nil {
			l.Close()
			return nil, l.unreachableError(c.Context, err)
		}
	}
	if !o.noBrokers && !o.noClusterWarnings {
		l.warnIfStale = sync.OnceFunc(func() {
			if text := l.StaleMetadataWarning(c.Context); text != "" {
				l.Warn("%s", text)
				s.NoController.Store(true)
			}
		})
	}
	return l, nil
}

// ping checks that a broker responds. Like the originals, the Kafka-compatible tools keep retrying
// until their timeout while a broker is starting, because Compose files start them together with
// the brokers.
func (l *Client) ping(c *cli.Context) error {
	waits := func(err error) bool {
		if errors.Is(err, clientauth.RateLimitError{}) {
			return true
		}
		starting := isConnRefused(err) || isClosed(err) || errors.Is(err, context.DeadlineExceeded)
		if !starting || exit.IsDenied(err) || !strings.HasPrefix(c.Command.Name, "kafka-") {
			return false
		}
		l.Session.WarnOnce("no broker is responding at %s yet; retrying for up to %s", strings.Join(l.Seeds, ","), l.Timeout)
		return true
	}
	return ops.Retry{Retriable: waits, Backoff: 250 * time.Millisecond, Timeout: l.Timeout}.Do(c.Context, func() error {
		ctx, cancel := context.WithTimeout(c.Context, min(l.Timeout, 10*time.Second))
		defer cancel()
		err := l.Kafka.Ping(ctx)
		if errors.Is(err, context.DeadlineExceeded) && l.dialer.rateLimited.Load() {
			return clientauth.RateLimitError{}
		}
		return err
	})
}

func isConnRefused(err error) bool {
	const refusedOnWindows = syscall.Errno(10061) // WSAECONNREFUSED
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, refusedOnWindows)
}

// isClosed reports whether the peer has closed the connection. A port that Docker publishes does
// that until the broker listens.
func isClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		errors.As(err, new(*kgo.ErrFirstReadEOF))
}

// chooseSeeds returns the seeds to use, in the order in which they were given.
func (l *Client) chooseSeeds(ctx context.Context, o connectOptions) []string {
	ctx, cancel := context.WithTimeout(ctx, l.Timeout)
	defer cancel()
	seeds := l.Seeds
	if !o.noPing {
		seeds = l.responsiveSeeds(ctx)
	}
	if l.split = l.DetectSplitCluster(ctx); l.split == nil {
		return seeds
	}
	if !o.noClusterWarnings {
		l.Warn("%s; run `kctl doctor` for a suggested fix", l.split)
	}
	seeds = l.split.AddrsOf(l.split[0].ClusterID)
	l.opts = append(l.opts, kgo.SeedBrokers(seeds...)) // for derived clients
	return seeds
}

// Open is like Connect, and also returns a context that expires after --timeout. closeClient
// releases both.
func Open(s *ui.Session, c *cli.Context, options ...Option) (l *Client, ctx context.Context, closeClient func(), err error) {
	if l, err = Connect(s, c, options...); err != nil {
		return nil, nil, nil, err
	}
	ctx, cancel := l.WithTimeout(c)
	return l, ctx, func() { cancel(); l.Close() }, nil
}

// derive opens another franz-go client with the same connection settings. The caller closes it.
func (l *Client) derive(extra ...kgo.Opt) (*kgo.Client, error) {
	l.deriving.Lock()
	defer l.deriving.Unlock()
	return kgo.NewClient(slices.Concat(l.opts, extra)...)
}

// responsiveSeeds filters out seeds that accept connections but do not respond, such as a suspended
// broker. If none responds it returns all, so that the first request reports the cause.
func (l *Client) responsiveSeeds(ctx context.Context) []string {
	if len(l.Seeds) == 1 {
		l.dialer.skipProbeFor(l.Seeds...)
		return l.Seeds
	}
	ctx, cancel := context.WithTimeout(ctx, min(l.Timeout, probeTimeout))
	defer cancel()
	results := make(chan int, len(l.Seeds))
	for i, seed := range l.Seeds {
		go func() {
			if err := l.dialer.probe(ctx, "tcp", seed); err != nil {
				i = -1
			}
			results <- i
		}()
	}
	var responsive []string
	for range l.Seeds {
		if i := <-results; i >= 0 {
			responsive = append(responsive, l.Seeds[i])
			time.AfterFunc(20*time.Millisecond, cancel) // a short grace period for the other seeds
		}
	}
	if len(responsive) == 0 {
		l.dialer.skipProbeFor(l.Seeds...) // they may only be slow
		return l.Seeds
	}
	return slices.DeleteFunc(slices.Clone(l.Seeds), func(seed string) bool { return !slices.Contains(responsive, seed) })
}

// clientFromFlags reads the connection flags without opening anything.
func clientFromFlags(s *ui.Session, c *cli.Context) (*Client, error) {
	l := &Client{Session: s}
	l.Client = ops.Client{Timeout: 30 * time.Second, Derive: l.derive, Now: s.Now, Warn: s.Warn}
	var err error
	if l.Props, err = LoadProperties(s, c); err != nil {
		return nil, err
	}
	if t := cmp.Or(c.String("timeout"), s.Getenv("KCTL_TIMEOUT")); t != "" {
		l.Timeout, err = units.ParseDuration(t)
	} else {
		l.Timeout, err = ParseTimeout("default.api.timeout.ms", l.Props.Values["default.api.timeout.ms"], l.Timeout)
	}
	if err != nil {
		return nil, err
	}
	l.Timeout = min(l.Timeout, MaxTimeout)
	target, err := ChooseTargetCluster(s, c, l.Props)
	if err != nil {
		return nil, err
	}
	l.Seeds, l.ClusterLabel, l.Props.untrusted = target.Seeds, target.String(), target.untrusted
	l.profile = target.Profile.Name
	opts := []kgo.Opt{
		kgo.SeedBrokers(l.Seeds...),
		kgo.MaxVersions(nil), // use the newest common version, including for Karst's private APIs
		kgo.SoftwareNameAndVersion("kctl", SoftwareVersion(s)),
		kgo.ClientID("kctl"),
		kgo.RequestRetries(5),
		kgo.RetryTimeout(l.Timeout),
		kgo.RequestTimeoutOverhead(min(l.Timeout, 10*time.Second)),
		kgo.MetadataMinAge(metadataMinAge),
	}
	more, d, err := l.Props.options(min(l.Timeout, 5*time.Second))
	if err != nil {
		return nil, err
	}
	l.opts, l.dialer = append(opts, more...), d
	return l, nil
}

// SoftwareVersion returns kctl's version, restricted to the characters that ApiVersions allows
// (KIP-511).
func SoftwareVersion(s *ui.Session) string {
	v := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '.' || r == '-' {
			return r
		}
		return '-'
	}, s.Build.Version)
	return strings.Trim(v, ".-")
}

// Close warns if the cluster has no controller, and closes the connections.
func (l *Client) Close() {
	if l.warnIfStale != nil {
		l.warnIfStale()
	}
	l.Kafka.Close()
}

// WithTimeout returns the command's context, limited by --timeout.
func (l *Client) WithTimeout(c *cli.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.Context, l.Timeout)
}

func (l *Client) unreachableError(parent context.Context, err error) error {
	if parent.Err() != nil {
		return parent.Err()
	}
	if exit.IsDenied(err) {
		return err
	}
	advice := cmp.Or(l.SecurityAdvice(err), "check the port, security.protocol and the firewall")
	const ifStarting = "if the broker is still starting, wait for it with `kctl cluster health --wait`"
	if isConnRefused(err) {
		advice = "check that the broker is running; " + ifStarting + ". To start a local broker, run " +
			"`kctl serve`. To connect to another cluster, use -b HOST:PORT or KCTL_PROFILE=NAME"
	} else if isClosed(err) {
		advice = ifStarting + ". Otherwise, " + advice
	}
	return &exit.Error{Status: exit.Timeout, Text: "cannot reach " + strings.Join(l.Seeds, ", "), Err: err, Advice: advice}
}

// LoadProperties merges client properties. Later sources win: the profile, --command-config, KCTL_* variables, -X.
func LoadProperties(s *ui.Session, c *cli.Context) (*Properties, error) {
	profile, err := selectProfile(s, c.String("profile"), nil)
	if err != nil {
		return nil, err
	}
	return mergeProperties(s, c, profile)
}

func mergeProperties(s *ui.Session, c *cli.Context, profile Profile) (_ *Properties, err error) {
	p := &Properties{Values: map[string]string{}, getenv: s.Getenv, interrupt: s.Interrupt, profile: profile}
	p.untrusted, p.origins, p.session = profile.Untrusted, map[string][]ui.ValueOrigin{}, s
	for _, name := range slices.Sorted(maps.Keys(p.profile.Properties)) {
		p.Values[CanonicalPropertyName(name)] = p.profile.Properties[name]
	}
	if p.file, err = ReadCommandConfig(s, c); err != nil {
		return nil, err
	}
	set := func(name, value string, from ...ui.ValueOrigin) { p.Values[name], p.origins[name] = value, from }
	for name, value := range p.file {
		set(name, value, s.PropertyOrigins(clientFileName(s, c), name)...)
	}
	for _, name := range append(slices.Sorted(maps.Keys(propertyAliases)), PropertyNames()...) {
		variable := "KCTL_" + strings.ToUpper(strings.ReplaceAll(name, ".", "_"))
		if v := s.Getenv(variable); v != "" {
			set(CanonicalPropertyName(name), v, ui.EnvVarOrigin(variable))
		}
	}
	for _, x := range c.StringSlice("property") {
		key, value, ok := strings.Cut(x, "=")
		if !ok {
			return nil, exit.Usagef("-X: expected KEY=VALUE") // the text may be a password
		}
		if !isKnownProperty(CanonicalPropertyName(key)) {
			return nil, exit.Usagef("-X: unknown client property %s%s", key, exit.DidYouMean(key, PropertyNames()))
		}
		if ops.LooksSecret(key) && !isReference(value) {
			s.WarnOnce("a password on the command line is visible to other users of this machine; use %s=@FILE or %s=env:NAME",
				key, key)
		}
		set(CanonicalPropertyName(key), value, ui.CommandLineOrigin)
	}
	normalize(p.Values)
	p.addJVMTrust()
	return p, CheckEmptyProperties(p.Values)
}

func PropertyNames() []string { return slices.Sorted(maps.Keys(ClientProperties)) }
