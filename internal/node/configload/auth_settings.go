package configload

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
)

// translateAuthSettings derives the TLS and SASL settings from the variables of Kafka's images and of the JVM.
func (l *loader) translateAuthSettings() {
	var names []string
	var hasTLS, hasSASL bool
	controllers := config.SplitList(strings.ToUpper(l.value(controllerNamesOption)))
	for _, listener := range append(l.listeners("listeners"), l.listeners("advertised.listeners")...) {
		if !slices.Contains(controllers, listener.Name) {
			protocol := l.securityProtocol(listener.Name)
			names = append(names, listener.Name)
			hasTLS, hasSASL = hasTLS || strings.HasSuffix(protocol, "SSL"), hasSASL || strings.HasPrefix(protocol, "SASL_")
		}
	}
	l.respellListenerSettings(names, controllers)
	secrets{l}.readSecrets(true)
	if hasTLS {
		l.watchPEMFiles()
		l.deriveFromSecretsDir()
		l.deriveBitnamiCertificates(names)
	}
	// Mirrors use this list without a listener that has SASL.
	l.deriveFromJVMProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", "karst.sasl.oauthbearer.allowed.urls")
	if hasSASL {
		l.deriveFromJVMProperty("java.security.auth.login.config", "karst.sasl.jaas.file")
		if !l.has("sasl.kerberos.service.name") { // otherwise Kafka's default, GSSAPI, is meant, and is rejected
			l.derive("sasl.enabled.mechanisms", "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN", "default")
		}
	}
}

func (l *loader) securityProtocol(listener string) string {
	for _, entry := range slices.Backward(config.SplitList(strings.ToUpper(l.value(protocolMapOption)))) {
		if name, protocol, _ := strings.Cut(entry, ":"); strings.TrimSpace(name) == listener {
			return strings.TrimSpace(protocol)
		}
	}
	return listener
}

var separators = strings.NewReplacer("_", ".", "-", ".")

// respellListenerSettings corrects the separators and the case in listener prefixes. A variable's
// name cannot distinguish SASL_SSL from SASL.SSL, and a security setting that does not match its
// listener would be lost silently.
func (l *loader) respellListenerSettings(listeners, controllers []string) {
	var prefixes []string
	for _, mechanism := range []string{"", "plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer."} {
		for _, listener := range slices.Concat(listeners, controllers, []string{config.HTTPListener}) {
			prefixes = append(prefixes, config.ListenerPrefix(listener)+mechanism)
		}
	}
	for _, name := range l.names() {
		prefix, option, ok := config.CutListenerPrefix(name)
		if !ok || slices.Contains(prefixes, prefix) || len(listeners) == 0 {
			continue
		}
		i := slices.IndexFunc(prefixes, func(p string) bool { return strings.EqualFold(separators.Replace(p), separators.Replace(prefix)) })
		if i < 0 {
			l.warn("has no effect: no such listener or SASL mechanism is configured", name)
			continue
		}
		s := l.raw[name]
		delete(l.raw, name)
		s.name = prefixes[i] + option
		if exact, set := l.raw[s.name]; !set || exact.rawText != "" && s.rawText == "" { // only a file has lower precedence
			l.raw[s.name] = s
		}
	}
}

// pemLocations maps each option for PEM text to the option for a file with that text.
var pemLocations = map[string]string{
	"ssl.keystore.certificate.chain": "ssl.keystore.location",
	"ssl.keystore.key":               "karst.ssl.key.location",
	"ssl.truststore.certificates":    "ssl.truststore.location",
}

// watchPEMFiles replaces PEM text from a _FILE variable with the file's location, so that rotated
// certificates are reloaded.
func (l *loader) watchPEMFiles() {
	for _, name := range l.names() {
		prefix, option, ok := config.CutListenerPrefix(name)
		if !ok {
			prefix, option = "", name
		}
		if source, location := l.raw[name].source, pemLocations[option]; location != "" && strings.HasSuffix(source, "_FILE") &&
			!l.has(prefix+location) {
			delete(l.raw, name)
			l.raw[prefix+location] = setting{name: prefix + location, value: l.getenv(source), source: source}
		}
	}
}

// deriveFromSecretsDir reads the variables with which the images of Apache and Confluent name files
// in /etc/kafka/secrets.
func (l *loader) deriveFromSecretsDir() {
	for _, v := range []struct{ variable, option string }{
		{"KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"},
		{"KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"},
		{"KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"},
		{"KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"},
		{"KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"},
	} {
		if l.getenv(v.variable) == "" {
			continue
		}
		file := path.Join("/etc/kafka/secrets", l.getenv(v.variable))
		if strings.HasSuffix(v.option, ".location") {
			l.derive(v.option, file, v.variable)
		} else {
			l.deriveFromFile(v.option, file, v.variable)
		}
	}
}

func (l *loader) deriveFromFile(option, file, variable string) {
	if l.has(option) {
		return
	}
	text, err := l.o.ReadFile(file)
	if err != nil {
		l.rejectWith(err.Error(), variable)
	}
	l.derive(option, valueOfFile(option, text), variable)
}

// deriveBitnamiCertificates finds the stores where Bitnami's image expects them, and applies its
// variables and defaults.
func (l *loader) deriveBitnamiCertificates(listeners []string) {
	const source = "mounted certificates"
	files := map[string]string{"ssl.keystore.location": "kafka.keystore.jks", "ssl.truststore.location": "kafka.truststore.jks"}
	if strings.EqualFold(l.getenv("KAFKA_TLS_TYPE"), "PEM") {
		files = map[string]string{
			"ssl.keystore.location": "kafka.keystore.pem", "karst.ssl.key.location": "kafka.keystore.key",
			"ssl.truststore.location": "kafka.truststore.pem",
		}
	}
	l.deriveFromVariable("ssl.truststore.location", "KAFKA_TLS_TRUSTSTORE_FILE")
	l.deriveFromVariable("ssl.client.auth", "KAFKA_TLS_CLIENT_AUTH")
	for _, listener := range listeners {
		l.deriveFromVariable(config.ListenerPrefix(listener)+"ssl.client.auth", "KAFKA_TLS_"+listener+"_CLIENT_AUTH")
	}
	for _, option := range []string{"ssl.keystore.password", "ssl.key.password", "ssl.truststore.password"} {
		const variable = "KAFKA_CERTIFICATE_PASSWORD"
		l.deriveFromVariable(option, variable)
		if file := l.getenv(variable + "_FILE"); file != "" {
			l.deriveFromFile(option, file, variable+"_FILE")
		}
	}
	for _, dir := range []string{"/bitnami/kafka/config/certs/", "/opt/bitnami/kafka/config/certs/"} {
		store := dir + files["ssl.keystore.location"]
		if l.image == "" || !l.host.exists(store) || cmp.Or(l.value("ssl.keystore.location"), store) != store {
			continue
		}
		for option, file := range files {
			l.derive(option, dir+file, source)
		}
		l.derive("ssl.client.auth", "required", source)
	}
}

func (l *loader) deriveFromVariable(option, variable string) {
	if value := l.getenv(variable); value != "" {
		l.derive(option, value, variable)
	}
}

// deriveFromJVMProperty takes an option from -Dproperty=value among the JVM's arguments. The last
// one wins.
func (l *loader) deriveFromJVMProperty(property, option string) {
	for _, variable := range []string{"KAFKA_OPTS", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS"} {
		for _, argument := range slices.Backward(strings.Fields(l.getenv(variable))) {
			if value, ok := strings.CutPrefix(strings.Trim(argument, `"'`), "-D"+property+"="); ok {
				l.derive(option, strings.TrimLeft(value, `="'`), variable)
			}
		}
	}
}
