// Package configprovider resolves references to Kafka's config providers (KIP-421) for files,
// directories and environment variables, and enforces their allow-lists (KIP-993).
//
// Use it only for the settings that an operator gives to a process. A value that arrives in a
// request must never be resolved, because its sender could then read the broker's files and
// environment variables.
//
// Kafka leaves an unresolvable reference in the value, where it may then be used as a password.
// This package returns an error instead.
package configprovider

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/properties"
	"github.com/karstlog/karst/internal/util/textfile"
)

// ProvidersSetting is the name of the setting that lists the providers. Each provider's own
// settings begin with ProvidersSetting, a dot and the provider's name.
const ProvidersSetting = "config.providers"

const kafkaPackage = "org.apache.kafka.common.config.provider."

// reference is ${PROVIDER:[PATH:]KEY}.
var reference = lazyregexp.New(`\$\{([^}:]*):(?:([^}]*?):)?([^}]*)\}`)

// Resolver resolves references with the providers that Settings configure.
type Resolver struct {
	Settings map[string]string
	Getenv   func(name string) string
	ReadFile func(path string) ([]byte, error)
}

// Result is a value after its references were replaced.
type Result struct {
	Value   string
	Secrets []string // what the providers returned
	Literal string   // the rest of the value, including references to unlisted providers
}

// Resolve replaces the references in a value. It does not search what a provider returns for
// further references. An error names the reference, and never quotes a file or a variable.
func (r Resolver) Resolve(value string) (result Result, err error) {
	result.Literal = value
	result.Value = reference().ReplaceAllStringFunc(value, func(found string) string {
		m := reference().FindStringSubmatch(found)
		if !slices.Contains(splitList(r.Settings[ProvidersSetting]), m[1]) {
			return found
		}
		secret, failure := r.get(m[1], m[2], m[3])
		if failure != nil {
			err = cmp.Or(err, fmt.Errorf("%s: %w", found, failure))
		}
		result.Secrets, result.Literal = append(result.Secrets, secret), strings.Replace(result.Literal, found, "", 1)
		return secret
	})
	return result, err
}

// HasReference reports whether a value contains something of the form ${PROVIDER:KEY}.
func HasReference(value string) bool { return reference().MatchString(value) }

// UsedSettings lists the names of the config providers' settings that take effect.
func (r Resolver) UsedSettings() (names []string) {
	for _, provider := range splitList(r.Settings[ProvidersSetting]) {
		switch class := r.settingName(provider, "class"); r.Settings[class] {
		case kafkaPackage + "EnvVarConfigProvider":
			names = append(names, class, r.settingName(provider, patternParameter))
		case kafkaPackage + "FileConfigProvider", kafkaPackage + "DirectoryConfigProvider":
			names = append(names, class, r.settingName(provider, pathsParameter))
		}
	}
	return names
}

const pathsParameter, patternParameter = "param.allowed.paths", "param.allowlist.pattern"

// settingName returns the name of a provider's setting. A setting that was given as an environment
// variable has its name in lower case.
func (r Resolver) settingName(provider, suffix string) string {
	name := ProvidersSetting + "." + provider + "." + suffix
	if _, set := r.Settings[name]; set {
		return name
	}
	return strings.ToLower(name)
}

func (r Resolver) get(provider, path, key string) (string, error) {
	switch class := r.settingName(provider, "class"); r.Settings[class] {
	case kafkaPackage + "EnvVarConfigProvider":
		return r.variable(provider, path, key)
	case kafkaPackage + "FileConfigProvider":
		return r.property(provider, path, key)
	case kafkaPackage + "DirectoryConfigProvider":
		if key != filepath.Base(key) || key == ".." || path == "" {
			return "", errors.New("expected ${" + provider + ":DIRECTORY:FILE}, where FILE is directly inside DIRECTORY")
		}
		text, err := r.read(provider, filepath.Join(path, key))
		return strings.TrimSpace(text), err
	case "":
		return "", fmt.Errorf("%s is not set; for example, set %s=%sFileConfigProvider", class, class, kafkaPackage)
	default:
		return "", fmt.Errorf("cannot run the provider class %.100q; only Kafka's file, directory and "+
			"environment variable providers are supported", r.Settings[class])
	}
}

func (r Resolver) variable(provider, path, name string) (string, error) {
	if path != "" {
		return "", errors.New("an environment variable reference cannot have a path; use ${" + provider + ":NAME}")
	}
	option := r.settingName(provider, patternParameter)
	if pattern, set := r.Settings[option]; set {
		allowed, err := regexp.Compile(pattern)
		if err != nil {
			return "", fmt.Errorf("%s: %w", option, err)
		}
		allowed.Longest()
		if name == "" || allowed.FindString(name) != name {
			return "", fmt.Errorf("the variable name does not match the pattern in %s", option)
		}
	}
	if value := r.Getenv(name); value != "" {
		return value, nil
	}
	return "", errors.New("the variable is not set")
}

func (r Resolver) property(provider, path, key string) (string, error) {
	if path == "" {
		return "", errors.New("expected ${" + provider + ":FILE:PROPERTY}")
	}
	text, err := r.read(provider, path)
	if err != nil {
		return "", err
	}
	lines, err := properties.Parse(text)
	for _, line := range slices.Backward(lines) {
		if line.Name == key {
			return line.Value, nil
		}
	}
	return "", cmp.Or(err, errors.New("the property was not found in the file"))
}

func (r Resolver) read(provider, path string) (string, error) {
	path, err := r.allowedPath(r.settingName(provider, pathsParameter), path)
	if err != nil {
		return "", err
	}
	data, err := r.ReadFile(path)
	if err == nil {
		data, err = textfile.DecodeText(data)
	}
	return string(data), err
}

// allowedPath returns the path to read if the allow-list covers it. It follows symbolic links
// first, so that none leads out of the list.
func (r Resolver) allowedPath(option, path string) (string, error) {
	if r.Settings[option] == "" {
		return path, nil
	}
	real, err := filepath.Abs(path)
	if err == nil {
		real, err = filepath.EvalSymlinks(real)
	}
	if err != nil {
		return "", err
	}
	allowed := false
	for _, root := range splitList(r.Settings[option]) {
		if !filepath.IsAbs(root) {
			return "", fmt.Errorf("%s: %s is not an absolute path", option, root)
		}
		if root, err = filepath.EvalSymlinks(root); err != nil {
			return "", fmt.Errorf("%s: %w", option, err)
		}
		below, err := filepath.Rel(root, real)
		allowed = allowed || err == nil && filepath.IsLocal(below)
	}
	if !allowed {
		return "", fmt.Errorf("the file is outside the paths listed in %s", option)
	}
	return real, nil
}

func splitList(text string) (items []string) {
	for item := range strings.SplitSeq(text, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}
