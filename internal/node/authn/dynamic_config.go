package authn

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// placeholder matches a reference to one of Kafka's config providers. If it stayed unresolved, its
// literal text would be used as a password.
var placeholder = lazyregexp.New(`\$\{[\w.-]+:[^}]*\}`)

// securitySettings selects the TLS and SASL settings from a broker's dynamic settings.
func securitySettings(dynamic map[string]string) map[string]string {
	selected := map[string]string{}
	for name, value := range dynamic {
		o, known := config.Lookup(config.ScopeBroker, name)
		if known && o.Update == config.UpdatePerBroker && (strings.Contains(o.Name, "ssl.") || strings.Contains(o.Name, "sasl.")) {
			selected[name] = value
		}
	}
	return selected
}

// EffectiveConfig returns the static settings combined with a broker's dynamic TLS and SASL settings. It
// leaves out the other dynamic settings, so that an error in those cannot bring back a removed user
// or CA.
func EffectiveConfig(static, dynamic map[string]string) (*config.Broker, error) {
	merged := map[string]string{}
	maps.Copy(merged, static)
	maps.Copy(merged, securitySettings(dynamic))
	b, _, err := config.ParseBroker(merged)
	return b, err
}

// ValidateConfigChange returns an error if a change of the dynamic settings could not be applied.
// Once stored, such a change would make the next startup fail.
func (ls *Listeners) ValidateConfigChange(static, before, after map[string]string) error {
	if after = securitySettings(after); len(ls.byName) == 0 || maps.Equal(securitySettings(before), after) {
		return nil
	}
	for name, value := range after {
		if placeholder().MatchString(value) {
			return fmt.Errorf("%s: config providers cannot be used in dynamic settings; specify the literal value", name)
		}
	}
	b, err := EffectiveConfig(static, after)
	if err != nil {
		return err
	}
	for name, value := range after {
		if old, was := before[name]; strings.TrimSpace(value) == "" && (!was || old != value) {
			if problem, found := b.CheckEmptySetting(name, "the request"); found {
				return problem
			}
		}
	}
	quiet := slog.New(slog.DiscardHandler)
	trial := &Listeners{o: Options{Logger: quiet, Certs: certs.NewWatcher(quiet, nil)}, hasFirstUsers: ls.hasFirstUsers}
	trial.ctx, trial.cancel = context.WithCancel(context.Background())
	trial.cancel() // this trial load must not fetch a key set
	defer func() { _ = trial.Close() }()
	for name, l := range ls.byName {
		current := l.current.Load().settings
		if reflect.DeepEqual(b.Security[name], current) {
			continue
		}
		// A listener that already runs without a trust store can still rotate its certificate.
		if err := b.CheckTrustStore(name); err != nil && (current.TLS == nil || !current.TLS.AcceptsAnyCA()) {
			return err
		}
		if err := trial.configure(&listener{name: name, source: ls.o.Certs.CloneUnwatched(l.source)}, b.Security[name]); err != nil {
			return err
		}
	}
	return nil
}
