package configload

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/textfile"
)

// directoryOptions are the options that decide where data is stored. Almost any text is a valid
// path, so a typo would create a directory.
var directoryOptions = []string{"karst.data", "log.dirs", "log.dir", "metadata.log.dir"}

// addressOptions are the options that decide which addresses clients and replicas connect to.
var addressOptions = []string{"listeners", "advertised.listeners", "broker.rack", "karst.join", "karst.cluster.advertise", "karst.gossip.advertise"}

var (
	trailingComment = lazyregexp.New(`(?s)\s+(#|//|;\s).*$`)
	pathEscape      = lazyregexp.New(`\\[\\:=#! ]|\\u[0-9a-fA-F]{4}`) // the escapes that a path needs
	driveLetter     = lazyregexp.New(`^[A-Za-z]:`)
	placeholder     = lazyregexp.New(`[$_]?\{+[^}]*\}+|\$\([^)]*\)|\$[A-Za-z_]\w*|<[^>]+>|%[A-Z_]+%|^~`)
)

// syntaxHint recognizes the syntax of other file formats in a value. It returns a hint with the
// correct line, to append to an error message.
func (s setting) syntaxHint() string {
	if o, _ := config.Lookup(config.ScopeBroker, s.name); o.IsSecretValue(s.value) || s.secret {
		return ""
	}
	value := strings.TrimSpace(s.value)
	bare := trailingComment().ReplaceAllString(value, "")
	clean := strings.Trim(bare, `"'“”‘’;`)
	switch {
	case bare != value:
		return "; a comment after a value is treated as part of the value: write " + s.name + "=" + clean + " and " +
			"put the comment on its own line"
	case clean != value:
		return "; quotes and semicolons are treated as part of the value: write " + s.name + "=" + clean
	}
	return ""
}

// checkLocations rejects directories and addresses that are valid but cannot be what the operator
// meant.
func (l *loader) checkLocations() {
	for _, name := range directoryOptions {
		s, value := l.raw[name], l.value(name)
		switch {
		case strings.Contains(pathEscape().ReplaceAllString(s.rawText, ""), `\`):
			l.rejectIfNewBroker(fmt.Sprintf("a backslash is an escape character in a properties file, so this value "+
				"is read as the directory %q; write %s=%s",
				value, name, strings.ReplaceAll(s.rawText, `\`, "/")), name)
		case strings.ContainsFunc(strings.Join(config.SplitList(value), ","), func(r rune) bool { return !unicode.IsPrint(r) }):
			l.rejectIfNewBroker(fmt.Sprintf("%q contains an invisible character; remove it", value), name)
		case strings.Contains(value, ";/") ||
			strings.Contains(strings.Join(config.SplitList(value), ","), " /") && s.syntaxHint() == "":
			l.rejectIfNewBroker(fmt.Sprintf("%q would be treated as one directory; separate directories with commas",
				value), name)
		case driveLetter().MatchString(value):
			l.warn(value+" is a Windows path; on this system it refers to a subdirectory of the working directory", name)
		}
	}
	for _, name := range l.names() {
		if slices.Contains(directoryOptions, name) || slices.Contains(addressOptions, name) || l.isFreeForm(name) {
			l.checkLiteral(name)
		}
	}
}

// isFreeForm reports whether a setting was given, is a string or a list, and is not a secret. The
// validation of such a setting may accept a comment, quotes or a placeholder as part of the value.
func (l *loader) isFreeForm(name string) bool {
	o, known := config.Lookup(config.ScopeBroker, name)
	if !known || o.Treatment != config.SupportFull || o.Type != config.TypeString && o.Type != config.TypeList ||
		o.IsSecretValue(l.value(name)) || l.raw[name].secret || !l.given(name) {
		return false
	}
	if name == "super.users" || strings.HasSuffix(name, "ssl.principal.mapping.rules") {
		// Semicolons, quotes and $1 belong to their syntax.
		return strings.Contains(l.value(name), " # ") || name == "super.users" && strings.Contains(l.value(name), "${")
	}
	return true
}

func (l *loader) checkLiteral(name string) {
	if l.rejected[name] != "" {
		return
	}
	value := l.value(name)
	if fix := l.raw[name].syntaxHint(); fix != "" {
		l.rejectIfNewBroker(strings.TrimPrefix(fix, "; "), name)
	} else if !utf8.ValidString(value) && l.raw[name].rawText != "" {
		l.rejectIfNewBroker(textfile.ErrNotUTF8.Error(), name)
	} else if found := placeholder().FindString(value); found != "" && l.raw[name].source != flagSource {
		l.rejectIfNewBroker(found+" is not expanded in this setting; specify the literal value", name)
	}
}

// rejectUnsupportedStorage rejects settings that ask for a storage location or a retention which
// Karst would not provide.
func (l *loader) rejectUnsupportedStorage() {
	if name := "confluent.tier.enable"; l.isTrue(name) {
		l.rejectIfNewBroker("this setting does not enable tiered storage in Karst; set "+name+"=false, and use "+
			"karst.store and remote.storage.enable instead",
			name)
	}
	for _, s := range []struct{ name, instead string }{
		{"confluent.log.placement.constraints", "set broker.rack on every broker"},
		{"log.retention.hours.per.topic", "set retention.ms on those topics"},
		{"log.retention.bytes.per.topic", "set retention.bytes on those topics"},
		{"topic.log.retention.hours", "set retention.ms on those topics"},
		{"log.retention.size", "set log.retention.bytes=" + l.value("log.retention.size")},
		{"brokerid", "set node.id=" + l.value("brokerid")},
	} {
		if l.has(s.name) {
			l.rejectIfNewBroker("this setting is not supported; remove it and "+s.instead, s.name)
		}
	}
}

// checkFileKind rejects a configuration file that holds environment variables or belongs to another
// program. With such a file, the broker would start with defaults only.
func (l *loader) checkFileKind() {
	for _, name := range l.names() {
		rest, isVariable := strings.CutPrefix(strings.Replace(name, "KAFKA_CFG_", "KAFKA_", 1), "KAFKA_")
		if option, known := optionOf(rest); isVariable && known {
			l.rejectIfNewBroker("this is the name of an environment variable; use "+option+" instead", name)
		}
	}
	for _, name := range []string{"node.id", "broker.id", "log.dirs", "log.dir", "advertised.listeners"} {
		if l.raw[name].rawText != "" {
			return
		}
	}
	for _, s := range []struct{ name, program string }{
		{"clusters", "MirrorMaker 2"}, {"key.converter", "Kafka Connect"}, {"clientPort", "ZooKeeper"}, {"bootstrap.servers", "a client"},
	} {
		if l.raw[s.name].rawText != "" {
			l.rejectIfNewBroker("this file configures "+s.program+", not a broker; specify the broker's "+
				"server.properties", s.name)
			return
		}
	}
}

// checkInitialTopics reads KAFKA_CREATE_TOPICS with its separator, as wurstmeister's image does.
func (l *loader) checkInitialTopics() {
	const option = "karst.create.topics"
	if separator := l.getenv("KAFKA_CREATE_TOPICS_SEPARATOR"); separator != "" && l.has(option) {
		l.rewrite(option, strings.ReplaceAll(l.value(option), separator, " "))
	}
	if _, err := config.ParseInitialTopics(l.value(option)); err != nil {
		l.rejectIfNewBroker(err.Error()+l.raw[option].syntaxHint(), option)
		l.rewrite(option, "")
	}
}
