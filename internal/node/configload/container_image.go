package configload

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// Karst's container images set KARST_IMAGE. That variable turns on defaults which every other
// source of settings overrides.
const (
	imageVariable = "KARST_IMAGE"
	imagePlain    = "plain"
	imageCompat   = "compat" // has a shell and the entry scripts of Kafka's images
	imageSource   = "container image default"
	imageData     = "/data"
)

// imageLogDirs are where the images of Bitnami, Confluent, wurstmeister and Apache keep their logs.
var imageLogDirs = []string{"/bitnami/kafka/data", "/var/lib/kafka/data", "/kafka/kafka-logs", "/tmp/kraft-combined-logs", "/tmp/kafka-logs"}

// imageConfigFiles are where the images of Apache and Bitnami look for a mounted configuration.
var imageConfigFiles = []string{
	"/mnt/shared/config/server.properties", "/bitnami/kafka/config/server.properties", "/opt/bitnami/kafka/config/server.properties",
}

// otherConfigFiles are the additional files that the images of wurstmeister, Apache, Bitnami and
// Confluent read. Karst does not read them, because that would change the settings of existing
// brokers.
var otherConfigFiles = []string{
	"/opt/kafka/config/server.properties", "/opt/kafka/config/kraft/server.properties",
	"/bitnami/kafka/config/kraft/server.properties", "/opt/bitnami/kafka/config/kraft/server.properties",
	"/etc/kafka/server.properties", "/etc/kafka/kafka.properties", "/etc/kafka/kraft/server.properties",
	"/etc/kafka/docker/server.properties",
}

// warnOfUnreadFiles warns about each configuration file in an image that has a setting which the
// broker did not load.
func (in *input) warnOfUnreadFiles() {
	isMissing := func(s setting) bool {
		return !slices.ContainsFunc(in.settings, func(got setting) bool { return got.name == s.name && got.value == s.value })
	}
	for _, name := range slices.Concat(imageConfigFiles, otherConfigFiles) {
		if name == in.o.File || !in.host.exists(name) {
			continue
		}
		unread, err := Options{File: name, ReadFile: in.o.ReadFile}.readProperties()
		if err != nil || slices.ContainsFunc(unread, isMissing) {
			in.warnings = append(in.warnings, Warning{
				Names: []string{name}, Text: "this file is ignored; the broker reads only one configuration file: " +
					"the one specified by --config, or else " + imageConfigFiles[0],
			})
		}
	}
}

// detectImage reads KARST_IMAGE to find out which of Karst's container images this is. It ignores
// unknown values, because scripts use that name for an image reference too.
func (in *input) detectImage() {
	image := in.getenv(imageVariable)
	if image != imagePlain && image != imageCompat {
		return
	}
	in.image = image
	if i := slices.IndexFunc(imageConfigFiles, in.host.exists); i >= 0 && in.o.File == "" {
		in.o.File, in.mountedFile = imageConfigFiles[i], true
	}
}

// chooseImageDataDir chooses the data directory in a container. Metadata goes to the volume that
// holds the logs, because logs whose metadata is lost cannot be served.
func (l *loader) chooseImageDataDir() {
	if l.holdsBrokerData(imageData) {
		l.keepImageData()
		return
	}
	// Karst's first container image, when started with a custom command, used the default directory
	// in the working directory.
	if slices.ContainsFunc([]string{"karst.data", "log.dirs", "log.dir"}, l.has) || l.holdsBrokerData(l.dataDir()) {
		return
	}
	if dir, ok := l.mountedLogDir(); ok {
		l.derive("log.dirs", dir, "mounted volume")
	} else {
		l.derive("karst.data", imageData, imageSource)
	}
}

// keepImageData drops the settings that would move a broker away from its existing data in /data.
// Karst's first container image ignored those settings: it passed --data /data, which took
// precedence over variables, and it read no mounted file.
func (l *loader) keepImageData() {
	drop := func(name string) {
		l.warn("this setting is ignored, because the broker already has data in "+imageData+"; move the data to "+
			"the configured directory, or remove the setting ("+l.raw[name].source+")", name)
		delete(l.raw, name)
	}
	mounted := func(name string) bool { return l.mountedFile && l.raw[name].rawText != "" }
	fromVariable := l.getenv(l.raw["karst.data"].source) != ""
	if l.has("karst.data") && (fromVariable || mounted("karst.data")) && !l.holdsBrokerData(l.dataDir()) {
		drop("karst.data")
	}
	l.derive("karst.data", imageData, imageSource)
	const logs = imageData + "/log"
	for _, name := range []string{"log.dirs", "log.dir"} {
		listed := slices.ContainsFunc(config.SplitList(l.value(name)), func(dir string) bool { return path.Clean(dir) == logs })
		if mounted(name) && !listed && l.dataDir() == imageData && l.host.exists(logs) {
			drop(name)
		}
	}
}

// mountedLogDir returns the first of imageLogDirs that holds a broker, else the first that is on a volume.
func (l *loader) mountedLogDir() (string, bool) {
	dirs := slices.Clone(imageLogDirs)
	entries, _ := l.host.files.ReadDir("/kafka") // wurstmeister appends the host name; usually there is no such directory
	for _, e := range entries {
		if e.Name() == "kafka-logs-"+l.host.name || len(entries) == 1 && strings.HasPrefix(e.Name(), "kafka-logs-") {
			dirs = slices.Insert(dirs, 0, "/kafka/"+e.Name())
		}
	}
	if i := slices.IndexFunc(dirs, func(dir string) bool { return l.holdsBrokerData(dir + "/.karst") }); i >= 0 {
		return dirs[i], true
	}
	if i := slices.IndexFunc(dirs, l.readMounts().isForData); i >= 0 {
		return dirs[i], true
	}
	return "", false
}

// deriveImageListeners makes a container reachable from the host and from other containers.
func (l *loader) deriveImageListeners() {
	if l.has("process.roles") || l.has(votersOption) {
		l.derive(controllerNamesOption, "CONTROLLER", imageSource)
	}
	listeners, advertised := l.listeners("listeners"), l.listeners("advertised.listeners")
	if len(listeners) == 0 || slices.ContainsFunc(listeners, func(own config.Listener) bool { return !IsLoopback(own.Host) }) {
		l.derive("karst.http.addr", "0.0.0.0:9644", imageSource)
	}
	switch {
	case !l.has("listeners") && !l.has("advertised.listeners"):
		const internal = "0.0.0.0:19092"
		l.derive("listeners", "PLAINTEXT://0.0.0.0:9092,INTERNAL://"+internal, imageSource)
		l.derive("advertised.listeners", "PLAINTEXT://localhost:9092,INTERNAL://"+cmp.Or(l.getenv("HOSTNAME"), l.host.name)+":19092", imageSource)
		given := l.raw[protocolMapOption] // comes last, so its entries win
		l.derive(protocolMapOption, "", imageSource)
		l.rewrite(protocolMapOption, strings.TrimSuffix("PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,"+given.value, ","))
		l.optional = append(l.optional, internal)
	case len(advertised) == 1 && advertised[0].Name == "PLAINTEXT" && strings.HasPrefix(l.raw["advertised.listeners"].source, "KAFKA_CFG_"):
		l.derive("listeners", "PLAINTEXT://:9092", imageSource) // Bitnami's port does not follow the advertised one
	case l.image == imagePlain && !l.has("karst.join") && len(listeners) == 1:
		// A setting that only repeats the image's listener keeps the image's advertised address.
		if only := listeners[0]; only.Name == "PLAINTEXT" && only.Port == 9092 && isWildcard(only.Host) {
			l.derive("advertised.listeners", "PLAINTEXT://localhost:9092", imageSource)
		}
	}
}

// commandVariables hold shell commands whose output is a setting, in the images of wurstmeister and Bitnami.
var commandVariables = []struct{ variable, option string }{
	{"KAFKA_NODE_ID_COMMAND", "node.id"},
	{"KAFKA_BROKER_ID_COMMAND", "broker.id"},
	{"BROKER_ID_COMMAND", "broker.id"},
	{"KAFKA_BROKER_RACK_COMMAND", "broker.rack"},
	{"RACK_COMMAND", "broker.rack"},
	{"KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND", votersOption},
}

// commandPlaceholder stands for the output of the command in the variable that it names.
var commandPlaceholder = lazyregexp.New(`_\{(HOSTNAME|PORT)_COMMAND\}`)

// runCommands fills in the settings that come from shell commands.
func (l *loader) runCommands() {
	for _, c := range commandVariables {
		if l.getenv(c.variable) == "" || slices.ContainsFunc(namesOf(c.option), l.has) {
			continue
		}
		if out, ok := l.commandOutput(c.variable, c.option); ok {
			l.derive(c.option, out, c.variable)
		}
	}
	if l.getenv("HOSTNAME_COMMAND") != "" && !l.has("advertised.listeners") {
		l.derive("advertised.host.name", "_{HOSTNAME_COMMAND}", "HOSTNAME_COMMAND")
	}
	for _, name := range l.names() {
		l.rewrite(name, commandPlaceholder().ReplaceAllStringFunc(l.raw[name].value, func(placeholder string) string {
			if out, ok := l.commandOutput(strings.Trim(placeholder, "_{}"), name); ok {
				return out
			}
			// After the failed command, only a broker with existing data may start. It keeps the
			// container image's default address.
			return map[string]string{"_{HOSTNAME_COMMAND}": "localhost", "_{PORT_COMMAND}": "9092"}[placeholder]
		}))
	}
}

func (l *loader) commandOutput(variable, option string) (string, bool) {
	command := l.getenv(variable)
	var problem string
	switch {
	case command == "":
		problem = "is not set"
	case !l.CompatImage:
		problem = "requires a shell, which only the -compat image includes"
	default:
		out, err := l.host.shell(command)
		if err == nil {
			return out, true
		}
		problem = fmt.Sprintf("failed (%v)", err)
	}
	text := variable + " " + problem + "; to avoid using a command, set " + variableOf(option) +
		" to a literal value instead"
	if l.CompatImage {
		l.rejectWith(text, option)
	} else {
		l.rejectIfNewBroker(text, option)
	}
	return "", false
}
