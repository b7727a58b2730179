package applycmd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/textfile"
)

// manifest is one YAML or JSON document that apply reads, or that export writes. A field has the
// type yaml.Node if an empty value must be distinguished from an absent one.
type manifest struct {
	Topics  []manifestTopic  `yaml:"topics,omitempty"`
	Configs []manifestConfig `yaml:"configs,omitempty"`
	Users   []manifestUser   `yaml:"users,omitempty"`
	ACLs    []manifestACL    `yaml:"acls,omitempty"`
	Quotas  []manifestQuota  `yaml:"quotas,omitempty"`
}

type manifestTopic struct {
	Name              string               `yaml:"name"`
	Partitions        int32                `yaml:"partitions"`
	ReplicationFactor int16                `yaml:"replication_factor"`
	Configs           map[string]yaml.Node `yaml:"configs,omitempty"`
}

type manifestConfig struct {
	Resource exactString          `yaml:"resource"` // "broker default", "broker 1", "group billing"
	Set      map[string]yaml.Node `yaml:"set,omitempty"`
	Keep     []string             `yaml:"keep,omitempty"` // settings that --prune leaves, such as secrets
}

// desiredState is the combined content of all manifests. Entries for the same resource are merged;
// otherwise, with --prune, one entry would remove the settings of another.
type desiredState struct {
	topics    []manifestTopic
	resources []ops.ConfigResource // the keys of settings, in the order of the files
	settings  map[ops.ConfigResource]map[string]string
	keptKeys  map[ops.ConfigResource][]string
	passwords map[string]string    // by user; empty leaves the password unchanged
	acls      ops.ACLs             // nil if no manifest has the section
	quotas    map[string]ops.Quota // by entityKey; nil if no manifest has the section
}

// manifestReader reads manifest files and merges them into a desiredState.
type manifestReader struct {
	desiredState
	s           *ui.Session
	file        string          // the file being read
	files       int             // number of files found
	visited     map[string]bool // paths with symbolic links resolved
	definitions map[string]definition
}

// definition records a value and the file that defined it, so that conflicts can be reported.
type definition struct{ file, value string }

func readManifests(s *ui.Session, paths ...string) (*desiredState, error) {
	if len(paths) == 0 || slices.Contains(paths, "") {
		return nil, exit.Usagef("missing -f FILE")
	}
	r := &manifestReader{s: s, visited: map[string]bool{}, definitions: map[string]definition{}}
	r.settings, r.keptKeys = map[ops.ConfigResource]map[string]string{}, map[ops.ConfigResource][]string{}
	r.passwords = map[string]string{}
	for _, path := range paths {
		before := r.files
		if err := r.readPath(path, true); err != nil {
			return nil, err
		}
		if r.files == before {
			return nil, exit.Usagef("%s contains no .yaml, .yml or .json files", path)
		}
	}
	return &r.desiredState, nil
}

// readPath reads a file or a directory once, however many names or links lead to it.
func (r *manifestReader) readPath(path string, named bool) error {
	info, err := os.Stat(path) // reading the file reports the error
	isDir := err == nil && info.IsDir() && path != "-"
	isManifest := slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(path)))
	if err == nil && !isDir && !named && !isManifest {
		r.s.Info("skipped %s: not a .yaml, .yml or .json file", path)
		return nil
	}
	absolute, _ := filepath.Abs(path)
	real, _ := filepath.EvalSymlinks(absolute) // fails for a pipe
	real = cmp.Or(real, path)
	if r.visited[real] {
		r.files++
		return nil
	}
	r.visited[real] = true
	if !isDir {
		return r.readFile(path)
	}
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		if err == nil && !strings.HasPrefix(e.Name(), ".") { // such as .git and .kctl.yaml
			err = r.readPath(filepath.Join(path, e.Name()), false)
		}
	}
	return err
}

func (r *manifestReader) readFile(file string) error {
	r.file, r.files = file, r.files+1
	content, err := r.s.ReadText(file)
	if err != nil {
		return err
	}
	documents, err := textfile.DecodeYAMLDocuments[manifest](content)
	if err != nil && bytes.Contains(content, []byte(": @")) {
		err = fmt.Errorf("%w; put @FILE in quotes", err)
	}
	entries := 0
	for _, m := range documents {
		entries += len(m.Topics) + len(m.Configs) + len(m.Users) + len(m.ACLs) + len(m.Quotas)
		err = cmp.Or(err, r.add(m))
	}
	if err == nil && entries == 0 {
		r.s.Warn("%s does not define any topics, settings, users, ACLs or quotas", ui.InputDisplayName(file))
	}
	return ui.InputError(file, err)
}

func (r *manifestReader) add(m manifest) error {
	if m.ACLs != nil && r.acls == nil {
		r.acls = ops.ACLs{}
	}
	if m.Quotas != nil && r.quotas == nil {
		r.quotas = map[string]ops.Quota{}
	}
	return cmp.Or(addEach("topics", m.Topics, r.addTopic), addEach("configs", m.Configs, r.addConfig),
		addEach("users", m.Users, r.addUser), addEach("acls", m.ACLs, r.addACL), addEach("quotas", m.Quotas, r.addQuota))
}

func addEach[T any](section string, entries []T, add func(T) error) error {
	for i, e := range entries {
		if err := add(e); err != nil {
			return fmt.Errorf("entry %d of %s: %w", i+1, section, err)
		}
	}
	return nil
}

// define records the value of a setting, quota or password. It returns an error if an earlier entry
// defined a different value.
func (r *manifestReader) define(what, value string) error {
	if first, twice := r.definitions[what]; twice && first.value != value {
		return fmt.Errorf("%s is defined twice with different values; the other definition is in %s",
			what, ui.InputDisplayName(first.file))
	}
	r.definitions[what] = definition{r.file, value}
	return nil
}

func (r *manifestReader) addTopic(t manifestTopic) error {
	resource := ops.TopicResource(t.Name)
	switch first, twice := r.definitions[resource.String()]; {
	case t.Name == "":
		return errors.New("every topic must have a name")
	case twice:
		return fmt.Errorf("topic names must be unique, but %q is also defined in %s", t.Name, ui.InputDisplayName(first.file))
	case t.Partitions < 0 || t.ReplicationFactor < 0:
		return fmt.Errorf("%s: partitions and replication_factor must be at least 1", resource)
	}
	r.topics, r.definitions[resource.String()] = append(r.topics, t), definition{file: r.file}
	return r.addSettings(resource, t.Configs)
}

func (r *manifestReader) addConfig(c manifestConfig) error {
	kind, name, _ := strings.Cut(string(c.Resource), " ")
	resource, _, err := admin.ParseConfigResource([]string{strings.ToLower(kind), name})
	if err != nil {
		return fmt.Errorf("resource %q: expected %s", c.Resource, admin.ConfigResourceUsage)
	}
	r.keptKeys[resource] = append(r.keptKeys[resource], c.Keep...)
	return r.addSettings(resource, c.Set)
}

func (r *manifestReader) addSettings(of ops.ConfigResource, values map[string]yaml.Node) error {
	if r.settings[of] == nil {
		r.settings[of], r.resources = map[string]string{}, append(r.resources, of)
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		list, ok := textsOf(values[key])
		if !ok {
			return fmt.Errorf(`%s: %s: expected a value or a list of values; use "" for an empty value, `+
				`or omit the setting and use --prune to unset it`, of, key)
		}
		value := strings.Join(list, ",")
		if err := config.CheckAmbiguousDuration(key, value); err != nil {
			return fmt.Errorf("%s: %w", of, err)
		}
		if err := r.define(of.String()+": "+key, ops.CanonicalConfigValue(of.Scope(), key, value)); err != nil {
			return err
		}
		r.settings[of][key] = ops.ToKafkaConfigValue(of.Scope(), key, value)
	}
	return nil
}

// textsOf reads a value or a list of values. It rejects nulls and maps, which would silently become
// empty values.
func textsOf(n yaml.Node) (texts []string, ok bool) {
	n = *cmp.Or(n.Alias, &n)
	items := []*yaml.Node{&n}
	if n.Kind == yaml.SequenceNode {
		items = n.Content
	}
	for _, item := range items {
		var s string
		if item.ShortTag() == "!!null" || item.Decode(&s) != nil {
			return nil, false
		}
		texts = append(texts, s)
	}
	return texts, true
}

// exactString is a string that survives a round trip through YAML unchanged. The quoting style that
// the YAML library would choose loses some whitespace.
type exactString string

// MarshalYAML is part of yaml.Marshaler.
func (t exactString) MarshalYAML() (any, error) { return nodeOf(string(t)), nil }

var needsNoQuotes = lazyregexp.New(`^-?\w([\w.:*/,= -]*[\w*])?$`)

// nodeOf is the reverse of textsOf.
func nodeOf(texts ...string) (n yaml.Node) {
	if len(texts) > 1 {
		n.Kind, n.Style = yaml.SequenceNode, yaml.FlowStyle
		for _, s := range texts {
			n.Content = append(n.Content, new(nodeOf(s)))
		}
		return n
	}
	n.SetString(texts[0])
	n.Style = yaml.DoubleQuotedStyle
	if needsNoQuotes().MatchString(texts[0]) && !strings.EqualFold(texts[0], "null") {
		n.Tag, n.Style = "", 0
	}
	return n
}
