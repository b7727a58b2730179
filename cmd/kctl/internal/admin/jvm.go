package admin

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/pattern"
	"github.com/karstlog/karst/internal/textfile"
	"github.com/karstlog/karst/security/sasl"
)

// Kafka's tools also take a login and a trust store from system properties of the JVM, which their
// scripts pass on from the environment. The client's own properties win over both.

// jvmVariables are in the order in which the JVM reads them; the last one wins.
var jvmVariables = []string{
	"JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "KAFKA_HEAP_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "KAFKA_JMX_OPTS",
	"KAFKA_LOG4J_OPTS", "KAFKA_OPTS", "_JAVA_OPTIONS",
}

var (
	jvmArgument = pattern.Lazy(`(?:"[^"]*"|'[^']*'|\S)+`)
	jvmQuoted   = pattern.Lazy(`"([^"]*)"|'([^']*)'`)
)

func (p *Properties) systemProperties() map[string]string {
	dir, _ := os.Getwd() // empty if it is gone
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

// jaasFileOptions returns the login options of the JVM's JAAS file, or nil if there is no such file.
// Unless a system property names the file, it is ~/.java.login.config, as in Java.
func (p *Properties) jaasFileOptions(mechanism string) (map[string]string, error) {
	system := p.systemProperties()
	location, named := system["java.security.auth.login.config"]
	file, err := sasl.ExpandJAAS(strings.TrimPrefix(location, "="), system)
	if !named {
		file = filepath.Join(system["user.home"], ".java.login.config")
		if _, err := os.Stat(file); err != nil || system["user.home"] == "" {
			return nil, nil
		}
	}
	var options map[string]string
	var origins []ui.Origin
	if err == nil {
		options, origins, err = readClientSection(sasl.JAASPath(file), mechanism, system)
	}
	if err != nil {
		return nil, exit.Usagef("JAAS file %s: %s", file, err)
	}
	return options, p.found.Admit("the JAAS login", origins...)
}

func readClientSection(file, mechanism string, system map[string]string) (map[string]string, []ui.Origin, error) {
	text, err := os.ReadFile(file)
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return nil, nil, err
	}
	sections, err := sasl.ParseJAASFile(string(text))
	if err != nil {
		return nil, nil, err
	}
	// As in Java, the user name comes from the first login module that has one, for both PLAIN and
	// SCRAM.
	for _, m := range sections["KafkaClient"] {
		isBearer := strings.HasSuffix(m.Class, ".OAuthBearerLoginModule")
		if isBearer != (mechanism == "OAUTHBEARER") || !isBearer && m.Options["username"] == "" {
			continue
		}
		origins := []ui.Origin{ui.FromFile(file)}
		for name, value := range m.Options {
			if m.Options[name], err = sasl.ExpandJAAS(value, system); err != nil {
				return nil, nil, fmt.Errorf("line %d: %s: %w", m.Lines[name], name, err)
			}
			if m.Options[name] != value {
				origins = append(origins, ui.Origin{Name: "a system property of the JVM"})
			}
		}
		return m.Options, origins, nil
	}
	return nil, nil, errors.New("the JAAS file has no section KafkaClient with a login for this mechanism")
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
