// Package authn authenticates clients. It turns the ssl.* and sasl.* settings into the TLS
// configuration and the SASL mechanisms of each listener, and applies dynamic changes of those
// settings.
//
// Listeners holds that state, and ends the sessions of revoked principals. HTTPAuthenticator uses it
// to authenticate HTTP requests by password, bearer token, client certificate or single sign-on.
package authn

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/security/sasl"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol"
)

// Options is what Listeners needs from the node.
type Options struct {
	Store     sasl.CredentialStore
	ClusterID string
	Certs     *certs.Watcher
	HTTPSPort *HTTPSPort // nil: none was opened before
	Audit     *audit.Logger
	Logger    *slog.Logger
	Failures  *taskhealth.Tracker
	Registry  prometheus.Registerer

	Revocations func() Revocations // returns the newest metadata
}

// Listeners holds the security configuration of all listeners that have TLS or SASL.
type Listeners struct {
	o        Options
	accounts *sasl.Accounts
	attempts *prometheus.CounterVec
	byName   map[string]*listener
	sso      *singleSignOn // nil: disabled

	hasFirstUsers bool // the settings create stored users, which PLAIN accepts too

	// These are used to check the principal names in OAuth tokens.
	signOn           bool
	superUsers       []string
	warnOfSharedName sync.Once

	ctx       context.Context // for refreshing the OAuth key sets; Close cancels it
	cancel    context.CancelFunc
	refreshes sync.WaitGroup

	applying sync.Mutex
}

type listener struct {
	name    string
	current atomic.Pointer[listenerSecurity]
	source  *certs.Source
	keys    *sasl.KeySet
}

// listenerSecurity is the immutable security configuration built from one version of a listener's
// settings.
type listenerSecurity struct {
	protocol.Security
	settings config.ListenerSecurity
	users    map[string]string     // passwords from JAAS
	bearer   *sasl.BearerValidator // verifies signed tokens; nil: none are accepted
}

// ValidateConfig returns the errors in the TLS and SASL settings, each as a *config.ConflictError.
// It reads no file.
func ValidateConfig(b *config.Broker) (errs []error) {
	for _, name := range slices.Sorted(maps.Keys(b.Security)) {
		errs = append(errs, check(name, b.Security[name])...)
	}
	return append(errs, checkSingleSignOn(b)...)
}

func check(name string, settings config.ListenerSecurity) []error {
	p := &settingErrors{listener: name}
	for _, option := range slices.Sorted(maps.Keys(settings.Classes)) {
		p.checkClass(option, settings.Classes[option], "BrokerJwtValidator")
	}
	if settings.TLS == nil && settings.SASL == nil {
		p.add("listeners", "the security protocol cannot be changed at runtime")
	}
	if settings.TLS != nil {
		p.checkTLS(settings.TLS)
	}
	if settings.SASL != nil {
		p.checkSASL(settings.SASL)
	}
	return p.errs
}

// settingErrors collects the errors in one listener's settings.
type settingErrors struct {
	listener string
	errs     []error
}

func (p *settingErrors) add(option, format string, args ...any) {
	p.errs = append(p.errs, &config.ConflictError{
		Names:  []string{config.ListenerPrefix(p.listener) + option, option},
		Reason: fmt.Sprintf("%s: listener %s: %s", option, p.listener, fmt.Sprintf(format, args...)),
	})
}

func (p *settingErrors) checkClass(option, class string, builtIn ...string) {
	if class != "" && !slices.Contains(builtIn, kafkaClass(class)) {
		p.add(option, "the Java class %s is not supported; remove the setting to use the built-in authentication", class)
	}
}

// kafkaClass returns the simple name of one of Kafka's own classes, and any other name unchanged.
func kafkaClass(class string) string {
	if !strings.HasPrefix(class, "org.apache.kafka.") {
		return class
	}
	return class[strings.LastIndexByte(class, '.')+1:]
}

// Open loads the keys and users of all listeners. effective includes the dynamic settings. If those
// are unusable, startup fails, because falling back to static could bring back removed users and
// CAs.
func Open(static, effective *config.Broker, o Options) (*Listeners, error) {
	ls := &Listeners{
		o: o, accounts: sasl.NewAccounts(o.Store, o.ClusterID, time.Now), byName: map[string]*listener{},
		attempts: promauto.With(o.Registry).NewCounterVec(prometheus.CounterOpts{
			Name: "karst_logins_total",
			Help: "Authentication and re-authentication attempts, by listener, mechanism and result (ok or failed).",
		}, []string{"listener", "mechanism", "result"}),
		signOn: static.SingleSignOn != nil, superUsers: static.Authorization.SuperUsers,
		hasFirstUsers: len(static.FirstUsers) > 0,
	}
	ls.ctx, ls.cancel = context.WithCancel(context.Background())
	for name, settings := range static.Security {
		l := &listener{name: name}
		if name == config.HTTPListener && o.HTTPSPort != nil {
			l = o.HTTPSPort.l
		}
		ls.byName[name] = l
		err := ls.configure(l, effective.Security[name])
		if err != nil && !reflect.DeepEqual(effective.Security[name], settings) {
			err = fmt.Errorf("%w; if this listener's dynamic settings are the cause, start the broker with a "+
				"different listener, then connect to that listener and correct the settings", err)
		}
		if err != nil {
			return nil, errors.Join(err, ls.Close())
		}
	}
	if err := ls.openSingleSignOn(static); err != nil {
		return nil, errors.Join(err, ls.Close())
	}
	return ls, nil
}

// Close stops refreshing key sets. It returns nil.
func (ls *Listeners) Close() error {
	ls.cancel()
	ls.refreshes.Wait()
	return nil
}

// ApplyConfig applies changed dynamic settings. Open connections are not affected.
func (ls *Listeners) ApplyConfig(b *config.Broker) {
	ls.applying.Lock()
	defer ls.applying.Unlock()
	for name, l := range ls.byName {
		if reflect.DeepEqual(b.Security[name], l.current.Load().settings) {
			continue
		}
		if err := ls.configure(l, b.Security[name]); err != nil {
			ls.o.Logger.Error("failed to apply the changed security settings; correct them before the next restart",
				"listener", name, "err", err)
		}
	}
}

func (ls *Listeners) configure(l *listener, settings config.ListenerSecurity) error {
	err := errors.Join(check(l.name, settings)...)
	if err != nil {
		return err
	}
	s := &listenerSecurity{settings: settings, Report: ls.reportAttempt}
	if settings.SASL != nil {
		err = ls.configureSASL(l, s)
	}
	if settings.TLS != nil && err == nil {
		err = ls.configureTLS(l, s)
	}
	if err != nil {
		return fmt.Errorf("listener %s: %w", l.name, err)
	}
	ls.watchSessions(&s.Security)
	l.current.Store(s)
	return nil
}

// Security returns the value for protocol.ListenerOptions: nil for a PLAINTEXT listener.
func (ls *Listeners) Security(name string) func() *protocol.Security {
	l := ls.byName[name]
	if l == nil {
		return nil
	}
	return func() *protocol.Security { return &l.current.Load().Security }
}

// WarnIfUnauthenticated logs a warning if other machines can use a listener without authentication.
func (ls *Listeners) WarnIfUnauthenticated(name string, bound net.Addr) {
	if l := ls.byName[name]; l != nil {
		if s := l.current.Load().settings; s.SASL != nil || s.TLS.ClientAuth == "required" {
			return
		}
	}
	if tcp, ok := bound.(*net.TCPAddr); ok && !tcp.IP.IsLoopback() {
		ls.o.Logger.Warn("listener accepts clients from other machines without authentication; see docs/security.md",
			"listener", name, "addr", bound.String())
	}
}

// CheckPassword verifies a password as PLAIN does: against the JAAS users of the listeners, or else the stored user.
func (ls *Listeners) CheckPassword(ctx context.Context, user, password string) bool {
	static := false
	for _, l := range ls.byName {
		users := l.current.Load().users
		if _, listed := users[user]; listed {
			static = true
			if ls.accounts.CheckPassword(ctx, users, user, password) {
				return true
			}
		}
	}
	return !static && ls.accounts.CheckPassword(ctx, nil, user, password)
}

func (ls *Listeners) reportAttempt(who protocol.Identity, clientID string, failure error) {
	event := audit.Event{
		Kind: audit.KindAuthentication, Allowed: failure == nil, Principal: who.Principal, Host: who.Host.String(),
		Listener: who.Listener, Mechanism: who.Mechanism, ClientID: clientID,
	}
	result := "ok"
	if failure != nil {
		result, event.Detail = "failed", failure.Error()
	} else if who.ViaToken {
		event.Detail = "delegation token"
	} else {
		event.Detail = strings.Join(who.Groups, ", ")
	}
	ls.attempts.WithLabelValues(who.Listener, who.Mechanism, result).Inc()
	ls.o.Audit.Log(event)
}

// FailureCount is the number of failed authentications on one listener with one mechanism since
// startup.
type FailureCount struct {
	Listener, Mechanism string
	Total               int64
}

// CountHTTPFailure counts a failed authentication on the HTTP port.
func (ls *Listeners) CountHTTPFailure(mechanism string) {
	ls.attempts.WithLabelValues("http", mechanism, "failed").Inc()
}

// FailureCounts returns the failed authentications, which it reads from the metric
// karst_logins_total.
func (ls *Listeners) FailureCounts() (all []FailureCount) {
	only := prometheus.NewRegistry()
	only.MustRegister(ls.attempts)
	families, _ := only.Gather() // one vector cannot be inconsistent
	for _, family := range families {
		for _, m := range family.GetMetric() {
			labels := map[string]string{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			if labels["result"] == "failed" {
				all = append(all, FailureCount{labels["listener"], labels["mechanism"], int64(m.GetCounter().GetValue())})
			}
		}
	}
	return all
}
