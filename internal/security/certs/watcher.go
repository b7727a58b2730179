package certs

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/vfs"
)

const reloadInterval = 2 * time.Second

// Watcher reloads the files of each Source, and reports bad renewals and expiry in the log and as
// metrics.
type Watcher struct {
	// These may be set before the first Open.
	Failures *taskhealth.Tracker
	FS       vfs.FS
	Dir      string // where on FS the current revocation lists are saved

	log                              *slog.Logger
	expiry, due, failed, listProblem *prometheus.GaugeVec

	opened chan struct{} // closed by the first Open: a broker without TLS needs no timer

	mu      sync.Mutex
	sources []*Source
}

// NewWatcher returns a watcher that watches no Source yet. registry may be nil.
func NewWatcher(log *slog.Logger, registry prometheus.Registerer) *Watcher {
	gauge := func(name, help string) *prometheus.GaugeVec {
		return promauto.With(registry).NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, []string{"listener"})
	}
	return &Watcher{
		log:    log,
		opened: make(chan struct{}),
		expiry: gauge("karst_tls_certificate_expiry_days",
			"Days until the certificate in use or one of its CA certificates expires, whichever is first, by listener."),
		due: gauge("karst_tls_renewal_due",
			"1 while the certificate in use or one of its CA certificates is about to expire and should be renewed, "+
				"by listener."),
		failed: gauge("karst_tls_reload_failed",
			"1 while the broker is still using its previous key store or trust store because it rejected the new "+
				"one, by listener."),

		listProblem: gauge("karst_tls_crl_problem",
			"1 while the certificate revocation list file is invalid or past its next update time, by listener."),
	}
}

// Open reads the stores of the named listener and watches them from then on.
func (w *Watcher) Open(name string, c Config) (*Source, error) {
	s := &Source{name: name}
	if err := s.switchTo(c, time.Now()); err != nil {
		return nil, err
	}
	if err := w.restoreLists(s); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sources = append(w.sources, s); len(w.sources) == 1 {
		close(w.opened)
	}
	w.report(s, nil, time.Now())
	w.reportLists(s, nil, time.Now())
	return s, nil
}

// Reconfigure switches a Source to other key and trust stores, under the rules for a renewal. After
// an error nothing has changed.
func (w *Watcher) Reconfigure(s *Source, c Config) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c == s.config {
		return nil
	}
	return s.switchTo(c, time.Now())
}

// CloneUnwatched returns an unwatched copy of a Source, on which a change can be tried. The copy of
// nil is nil.
func (w *Watcher) CloneUnwatched(s *Source) *Source {
	if s == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	c := &Source{name: s.name, config: s.config}
	c.current.Store(s.Current())
	return c
}

// Run reloads until ctx ends. It returns nil.
func (w *Watcher) Run(ctx context.Context) error {
	select {
	case <-w.opened:
	case <-ctx.Done():
	}
	ticker := time.NewTicker(reloadInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-ticker.C:
			w.reload(now)
		}
	}
}

func (w *Watcher) reload(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.sources {
		old := s.Current()
		err, listsErr := s.reload(now)
		w.report(s, err, now)
		if s.Current() != old {
			w.log.Info("TLS certificates reloaded", "listener", s.name, "expires", s.verified.Chain.expiry())
		}
		w.reportLists(s, cmp.Or(listsErr, w.saveLists(s)), now)
	}
}

func (w *Watcher) reportLists(s *Source, err error, now time.Time) {
	if err == nil {
		err = s.Current().revoked.checkCurrent(s.config.CRL, s.Current().Trusted, now)
	}
	w.Failures.Report(taskhealth.Task{Kind: taskhealth.KindCertificates, Name: "the revocation lists of " + s.name}, err)
	if err == nil {
		s.crlProblem = ""
		w.listProblem.WithLabelValues(s.name).Set(0)
	} else if s.crlProblem != err.Error() {
		s.crlProblem = err.Error()
		w.listProblem.WithLabelValues(s.name).Set(1)
		w.log.Error("cannot update the certificate revocation lists; the last valid lists remain in effect",
			"listener", s.name, "err", err)
	}
}

func (w *Watcher) report(s *Source, err error, now time.Time) {
	w.Failures.Report(taskhealth.Task{Kind: taskhealth.KindCertificates, Name: s.name}, err)
	if err == nil {
		s.failure = ""
		w.failed.WithLabelValues(s.name).Set(0)
	} else if s.failure != err.Error() {
		s.failure = err.Error()
		w.failed.WithLabelValues(s.name).Set(1)
		w.log.Error("rejected the new TLS certificates; the previous certificates remain in use",
			"listener", s.name, "err", err)
	}
	if s.verified.update(s.Current(), s.config.Role, now) && (s.verified.previous != nil || s.verified.Weak) {
		w.log.Warn("clients may reject the new TLS certificate", "listener", s.name, "reason", s.verified.warning())
	}
	warning := s.Current().TrustWarning
	if warning != "" && warning != s.trustWarning {
		w.log.Warn("ignoring certificates in the trust store", "listener", s.name, "reason", warning)
	}
	s.trustWarning = warning
	w.reportExpiry(s, now)
}

func (w *Watcher) reportExpiry(s *Source, now time.Time) {
	w.expiry.WithLabelValues(s.name).Set(float64(s.verified.Chain.expiry().Sub(now)) / float64(day))
	due := s.verified.Chain.dueForRenewal(now)
	if due == nil {
		w.due.WithLabelValues(s.name).Set(0)
		return
	}
	w.due.WithLabelValues(s.name).Set(1)
	if now.Sub(s.warned) < day {
		return
	}
	s.warned = now
	subject := due.Subject.String()
	if now.After(due.NotAfter) {
		w.log.Error("TLS certificate has expired", "listener", s.name, "expired", due.NotAfter, "subject", subject)
	} else {
		w.log.Warn("TLS certificate expires soon", "listener", s.name, "expires", due.NotAfter, "subject", subject)
	}
}
