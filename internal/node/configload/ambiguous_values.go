package configload

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/util/configprovider"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// Earlier releases misread some values and ran with the wrong meaning. Such a value is rejected if
// the broker is about to form a new cluster. Otherwise the broker keeps the old meaning and warns.
// That includes a broker that joins a cluster, because it must behave like the members, which may
// have the same configuration file.

// misreadChecker collects, during one run of Load, the values that earlier releases misread.
type misreadChecker struct {
	*loader
	kept []config.ProblematicSetting
}

// reportMisreadValue rejects or warns about one value that an earlier release misread.
func (l *misreadChecker) reportMisreadValue(o config.ProblematicSetting) {
	founds := l.isFirstStartup() && !l.mayJoin()
	if l.isIgnorable(o.Name) || founds {
		l.reject(o, o.Name)
		return
	}
	o.Source = config.SourceStatic
	l.warn(o.Reason+"; "+o.Fix, o.Name)
	l.kept = append(l.kept, o)
}

func (l *misreadChecker) isFirstStartup() bool { return !l.existing && !l.o.Embedded }

// mayJoin reports whether the broker might join an existing cluster. That is possible even with
// karst.bootstrap.expect, which a broker that lost its disk still has.
func (l *misreadChecker) mayJoin() bool { return l.has("karst.join") && !l.isTrue("karst.bootstrap") }

// noteOutdated passes the values that earlier releases misread on to the node. Only the node learns
// whether it forms a new cluster, and so whether to reject those values.
func (l *misreadChecker) noteOutdated(b *config.Broker) {
	b.Outdated = slices.Concat(l.kept, l.kafkaDifferences)
	if l.isFirstStartup() {
		for _, o := range l.kept {
			b.BootstrapError = errors.Join(b.BootstrapError, o)
		}
	}
}

// checkAmbiguousUnits finds durations such as 6M, and rewrites them to the minutes that earlier
// releases took them for.
func (l *misreadChecker) checkAmbiguousUnits() {
	for _, name := range l.names() {
		value := l.value(name)
		o, _ := config.Lookup(config.ScopeBroker, name)
		if o.Treatment == config.SupportHidden || !o.IsAmbiguousDuration(value) || o.Check(strings.ToLower(value)) != nil {
			continue
		}
		l.rewrite(name, strings.ToLower(value))
		l.reportMisreadValue(config.ProblematicSetting{
			Name: name, Reason: value + " is ambiguous: M is read as minutes, not as months", Fix: config.AmbiguousUnitHint(value),
		})
	}
}

// checkKafkaDifferences reports zero values and secrets that Kafka interprets differently from
// Karst. b is nil if the settings have other errors.
func (l *misreadChecker) checkKafkaDifferences(b *config.Broker) {
	if b == nil {
		return
	}
	layers := config.Layers{Static: l.Static}
	for _, o := range append(layers.LegacyZeroSettings(), authn.JAASPlaceholders(b, l.o.ReadFile)...) {
		l.reportMisreadValue(o)
	}
	for _, name := range l.names() {
		if o, _ := config.Lookup(config.ScopeBroker, name); o.Sensitive && o.Treatment == config.SupportFull {
			l.checkSecret(l.raw[name])
		}
	}
}

var (
	// A bare $NAME is not matched, because passwords can look like that.
	unfilledTemplate  = lazyregexp.New(`\$\{[A-Za-z_][\w.]*\}|\$\([A-Za-z_]\w*\)|^\s*\{\{.+\}\}\s*$`)
	quotedOrCommented = lazyregexp.New(`^("[^"]*"|'[^']*')\s*$|\s#\s`)
)

// checkSecret looks for common mistakes in a secret, and for the characters that Java reads
// differently from Karst.
func (l *misreadChecker) checkSecret(s setting) {
	const escape = `write each non-ASCII character as \uXXXX`
	switch {
	case !s.secret && configprovider.HasReference(s.value):
		l.reportMisreadValue(config.ProblematicSetting{
			Name: s.name, Reason: "the ${...} in the value is treated as literal text, because config.providers is not set",
			Fix: "add the provider to config.providers",
		})
	case !s.secret && !strings.HasSuffix(s.source, "_FILE") && unfilledTemplate().MatchString(s.value):
		l.reportMisreadValue(config.ProblematicSetting{
			Name: s.name, Reason: "the value contains a placeholder that was not substituted, so the placeholder " +
				"text is used as the secret",
			Fix: "replace the placeholder with the secret; if this text really is the secret, put it in a file " +
				"and specify that file with an environment variable that ends in _FILE",
		})
	case isKeyOfStoredData(s.name) && hasByteOrderMark(s.value):
		l.reportMisreadValue(config.ProblematicSetting{
			Name: s.name, Reason: "the key file begins with a byte order mark, which is read as part of the key",
			Fix: "save the file as UTF-8 without a byte order mark on all brokers; note that this changes the key",
		})
	case !utf8.ValidString(s.rawText):
		l.reportMisreadValue(config.ProblematicSetting{
			Name: s.name, Reason: "the secret is not valid UTF-8 and is read as raw bytes, whereas Kafka reads it as " +
				"ISO 8859-1", Fix: escape,
		})
	case utf8.RuneCountInString(s.rawText) != len(s.rawText):
		l.warn("the secret is read as UTF-8, but Java reads a properties file as ISO 8859-1; "+escape+", both in "+
			"this file and in the configuration files of Java clients", s.name)
	case s.rawText != "" && !s.secret && quotedOrCommented().MatchString(s.value):
		l.warn("surrounding quotes and trailing comments are treated as part of the secret", s.name)
	}
}

// checkReplication warns of settings that ask for more brokers than the cluster begins with, as
// those of a managed service do. Otherwise the problem would only show when the first topic is
// created.
func (l *loader) checkReplication(b *config.Broker) {
	_, member, _ := bootstrap.LoadMembership(l.host.files, b.Data) // startup reports a corrupt record
	if member || l.has("karst.join") && b.Cluster.BootstrapExpect == 0 || l.existing && b.Cluster.Enabled {
		return // the number of brokers is not known here
	}
	brokers := max(1, int(b.Cluster.BootstrapExpect))
	for _, s := range []struct{ name, effect string }{
		{"default.replication.factor", "topics cannot be created without an explicit replication factor"},
		{"min.insync.replicas", "acks=all writes are acknowledged by fewer replicas than configured"},
	} {
		if n := l.number(s.name); n > brokers {
			l.warn(fmt.Sprintf("the value %d exceeds the number of brokers in this cluster (%d), so %s; add brokers "+
				"or set %s=%d",
				n, brokers, s.effect, s.name, brokers), s.name)
		}
	}
}
