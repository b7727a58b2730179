package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
	"golang.org/x/text/encoding/charmap"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/properties"
)

// A client file was written for a Java client or for librdkafka, and kctl must interpret it as that
// client would. The two formats differ in property names and in the handling of backslashes, and
// only Java has config providers.

// propertyAliases maps librdkafka's alternative property names to the ones that kctl reads.
var propertyAliases = map[string]string{
	"metadata.broker.list":     "bootstrap.servers",
	"sasl.mechanisms":          "sasl.mechanism",
	"request.required.acks":    "acks",
	"compression.codec":        "compression.type",
	"queue.buffering.max.ms":   "linger.ms",
	"message.timeout.ms":       "delivery.timeout.ms",
	"message.send.max.retries": "retries",
	"fetch.message.max.bytes":  "max.partition.fetch.bytes",
	"fetch.wait.max.ms":        "fetch.max.wait.ms",
	"auto.commit.enable":       "enable.auto.commit",
	"ssl.ca.pem":               "ssl.truststore.certificates",
	"ssl.certificate.pem":      "ssl.keystore.certificate.chain",
	"ssl.key.pem":              "ssl.keystore.key",

	"sasl.oauthbearer.client.credentials.client.id":     "sasl.oauthbearer.client.id",
	"sasl.oauthbearer.client.credentials.client.secret": "sasl.oauthbearer.client.secret",
}

// CanonicalPropertyName returns the name under which kctl reads a property. kcat allows the prefix
// "topic.".
func CanonicalPropertyName(written string) string {
	if rest, ok := strings.CutPrefix(written, "topic."); ok && isKnownProperty(CanonicalPropertyName(rest)) {
		return CanonicalPropertyName(rest)
	}
	return cmp.Or(propertyAliases[written], written)
}

// IsClientProperty reports whether some client has a property of this name.
func IsClientProperty(written string) bool {
	return isKnownProperty(CanonicalPropertyName(strings.ToLower(written)))
}

func isKnownProperty(name string) bool {
	_, known := ClientProperties[name]
	return known || isForOtherClients(name)
}

// isLibrdkafkaOnly reports whether a property holds a secret or a path and does not exist in Java.
func isLibrdkafkaOnly(name string) bool {
	return slices.Contains([]string{
		"sasl.username", "sasl.password", "sasl.oauthbearer.client.id", "sasl.oauthbearer.client.secret",
		"ssl.ca.location", "ssl.certificate.location", "ssl.key.location",
	}, strings.ToLower(name))
}

// ReadCommandConfig returns the properties of --command-config.
func ReadCommandConfig(s *ui.Session, c *cli.Context) (map[string]string, error) {
	return ReadClientConfigFile(s, clientFileName(s, c))
}

func clientFileName(s *ui.Session, c *cli.Context) string {
	return cmp.Or(c.String("command-config"), s.Getenv("KCTL_COMMAND_CONFIG"))
}

// ReadClientConfigFile returns the properties in a client's configuration file, with aliases
// replaced by the names that CanonicalPropertyName gives. An empty file name gives no properties.
// The file is read only once, since it may be a pipe.
func ReadClientConfigFile(s *ui.Session, file string) (map[string]string, error) {
	if file != "" && s.ClientFile == nil {
		text, err := s.ReadText(file)
		if err != nil {
			return nil, err
		}
		if s.ClientFile, err = parseClientFile(s, file, string(text)); err != nil {
			return nil, ui.InputError(file, err)
		}
	}
	return maps.Collect(maps.All(s.ClientFile)), nil
}

func parseClientFile(s *ui.Session, file, text string) (map[string]string, error) {
	lines, err := ParseClientConfig(text)
	if err != nil {
		return nil, err
	}
	return ResolveClientConfig(s, file, lines)
}

// ParseClientConfig parses the configuration file of a Java client or of librdkafka.
func ParseClientConfig(text string) ([]properties.Property, error) {
	lines, err := properties.ParseJavaOrLibrdkafka(text, isLibrdkafkaOnly)
	if err != nil {
		return nil, err
	}
	// Java and librdkafka treat backslashes differently. A password property that both know is
	// parsed in the syntax that the file's other properties suggest.
	if slices.ContainsFunc(lines, func(l properties.Property) bool { return isLibrdkafkaOnly(l.Name) }) {
		lines, _ = properties.ParseJavaOrLibrdkafka(text, func(name string) bool { // cannot fail if the first parse did not
			return isLibrdkafkaOnly(name) || strings.HasSuffix(name, ".password")
		})
	}
	return lines, nil
}

// ResolveClientConfig returns the properties in a file's lines, keyed by CanonicalPropertyName,
// with references to config providers resolved. It warns of unknown properties.
func ResolveClientConfig(s *ui.Session, file string, lines []properties.Property) (map[string]string, error) {
	values, ownName := map[string]string{}, map[string]bool{}
	for _, l := range properties.MaskPossibleSecrets(lines, func(name string) bool {
		return isKnownProperty(CanonicalPropertyName(strings.ToLower(name))) && !properties.NameIncludesSecret(name)
	}) {
		name, value := CanonicalPropertyName(strings.ToLower(l.Name)), l.Value
		isAlias := name != strings.ToLower(l.Name)
		ownName[name] = ownName[name] || !isAlias
		switch {
		case l.Masked:
			s.Warn("%s: %s: %s", file, l.Name, properties.MaskedPropertyHint)
			continue
		case holdsMisplacedSecret(name, value):
			return nil, fmt.Errorf(`line %d: the value of %s appears to contain a secret from another property; `+
				`check for a \ at the end of the line`, l.Line, name)
		case isAlias && ownName[name]: // Java would ignore the alias
			continue
		case !isKnownProperty(name):
			s.Warn("%s: unknown property %s%s", file, l.Name, exit.DidYouMean(name, PropertyNames()))
		case isLibrdkafkaOnly(l.Name) && l.Raw != value:
			s.Warn("%s: backslashes in %s are interpreted as Java escape sequences; librdkafka would treat them literally",
				file, l.Name)
		case !isLibrdkafkaOnly(l.Name) && !utf8.ValidString(l.Raw):
			value = fromLatin1(l.Raw)
		}
		values[name] = strings.TrimRight(value, " \t") // Java keeps trailing spaces, which are rarely intended
	}
	return values, resolveProviders(s, values)
}

// holdsMisplacedSecret reports whether the value of a non-secret property seems to contain a key or
// a password. Errors quote such values, and would reveal the secret.
func holdsMisplacedSecret(name, value string) bool {
	_, read := ClientProperties[name]
	secret := ops.LooksSecret(name) || slices.Contains([]string{
		"sasl.jaas.config", "ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates",
		"sasl.oauthbearer.token.endpoint.url",
	}, name)
	return read && !secret && properties.ContainsSecret(value)
}

// fromLatin1 reads a value in ISO 8859-1, the encoding of Java's properties files.
func fromLatin1(written string) string {
	text, _ := charmap.ISO8859_1.NewDecoder().String(written) // every byte is a character
	lines, _ := properties.Parse("name=" + text)              // its escapes were checked
	return lines[0].Value
}

var (
	addressName  = lazyregexp.New(`bootstrap|broker.?list|brokers\W*$|servers\W*$|^zookeeper.connect$`)
	addressValue = lazyregexp.New(`[\w.\]-]:\d{2,5}["',;]*$`)
)

// checkFileAddress is for a client file without a usable bootstrap.servers. It rejects a file that
// seems to specify brokers in another way, because kctl would otherwise use the default address or
// the current profile, which may be another cluster.
func checkFileAddress(file string, values map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if addressName().MatchString(name) && !strings.Contains(name, "rebootstrap") ||
			!isKnownProperty(name) && !strings.Contains(name, "url") && addressValue().MatchString(values[name]) {
			return exit.Usagef("%s: cannot get a usable broker address from the property %.60s; set "+
				"bootstrap.servers=HOST:PORT, or use -b", file, name)
		}
	}
	return nil
}
