package admin

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/security/sasl"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/textfile"
)

// Kafka's tools also take credentials and a trust store from JVM system properties, which their
// scripts pass on from the environment. The client's own properties take precedence over both.

// jvmVariables are in the order in which the JVM reads them; the last one wins.
var jvmVariables = []string{
	"JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "KAFKA_HEAP_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "KAFKA_JMX_OPTS",
	"KAFKA_LOG4J_OPTS", "KAFKA_OPTS", "_JAVA_OPTIONS",
}

var (
	jvmArgument = lazyregexp.New(`(?:"[^"]*"|'[^']*'|\S)+`)
	jvmQuoted   = lazyregexp.New(`"([^"]*)"|'([^']*)'`)
)

func (p *Properties) systemProperties() map[string]string {
	dir, _ := os.Getwd() // empty if the directory was deleted
	found := map[string]string{
		"user.home": p.getenv("HOME"), "user.name": p.getenv("USER"), "user.dir": dir,
		"file.separator": string(filepath.Separator),
	}
	for _, variable := range jvmVariables {
		for _, argument := range jvmArgument().FindAllString(p.getenv(variable), -1) {
			if property, ok := strings.CutPrefix(jvmQuoted().ReplaceAllString(argument, "$1$2"), "-D"); ok {
				name, value, _ := strings.Cut(property, "=")
				found[name] = value
			}
		}
	}
	return found
}

// jaasFileModule returns the login module of the JVM's JAAS file, or none if there is no such file.
// Unless a system property names the file, it is ~/.java.login.config, as in Java.
func (p *Properties) jaasFileModule(mechanism string) (m sasl.JAASModule, _ error) {
	system := p.systemProperties()
	location, named := system["java.security.auth.login.config"]
	file, err := sasl.ExpandJAAS(strings.TrimPrefix(location, "="), system)
	if !named {
		file = filepath.Join(system["user.home"], ".java.login.config")
		if _, err := os.Stat(file); err != nil || system["user.home"] == "" {
			return m, nil
		}
	}
	var origins []ui.ValueOrigin
	if err == nil {
		m, origins, err = readClientSection(sasl.JAASPath(file), mechanism, system)
	}
	if err != nil {
		return m, exit.Usagef("JAAS file %s: %s", file, err)
	}
	return m, p.untrusted.CheckSecretAllowed("the JAAS credential", origins...)
}

func readClientSection(file, mechanism string, system map[string]string) (sasl.JAASModule, []ui.ValueOrigin, error) {
	text, err := os.ReadFile(file)
	if err == nil {
		text, err = textfile.DecodeText(text)
	}
	if err != nil {
		return sasl.JAASModule{}, nil, err
	}
	sections, err := sasl.ParseJAASFile(string(text))
	if err != nil {
		return sasl.JAASModule{}, nil, err
	}
	var others []string
	for _, m := range sections["KafkaClient"] {
		if !servesMechanism(m, mechanism) {
			others = append(others, m.Class)
			continue
		}
		origins := []ui.ValueOrigin{ui.FileOrigin(file)}
		for name, value := range m.Options {
			if m.Options[name], err = sasl.ExpandJAAS(value, system); err != nil {
				return sasl.JAASModule{}, nil, fmt.Errorf("line %d: %s: %w", m.Lines[name], name, err)
			}
			if m.Options[name] != value {
				origins = append(origins, ui.ValueOrigin{Name: "a JVM system property"})
			}
		}
		return m, origins, nil
	}
	err = errors.New("the JAAS file has no KafkaClient section with a login module for this SASL mechanism")
	if classes := strings.Join(others, " and "); classes != "" {
		err = fmt.Errorf("%w, only %s; %s", err, classes, authAdvice(mechanism, classes))
	}
	return sasl.JAASModule{}, nil, err
}

func servesMechanism(m sasl.JAASModule, mechanism string) bool {
	isBearer := strings.HasSuffix(m.Class, ".OAuthBearerLoginModule")
	switch mechanism {
	case "OAUTHBEARER":
		return isBearer
	case clientauth.MechanismAWSIAM:
		return simpleName(m.Class) == "IAMLoginModule"
	}
	// As in Java, the user name comes from the first login module that has one, for both PLAIN and
	// SCRAM.
	return !isBearer && m.Options["username"] != ""
}

// addJVMTrust uses the JVM's trust store, unless the client's properties name their own.
func (p *Properties) addJVMTrust() {
	system := p.systemProperties()
	store := system["javax.net.ssl.trustStore"]
	if store == "" || p.Values["ssl.truststore.certificates"]+p.Values["ssl.ca.location"]+p.Values["ssl.truststore.location"] != "" {
		return
	}
	p.Values["ssl.truststore.location"], p.Values["ssl.truststore.password"] = store, system["javax.net.ssl.trustStorePassword"]
}
