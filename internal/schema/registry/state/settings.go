package state

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema"
)

// Config holds the settings of a subject, a context or the registry. A zero field is not set.
type Config struct {
	Alias     *string                    `json:"alias,omitempty"`
	Normalize *bool                      `json:"normalize,omitempty"`
	Level     CompatibilityLevel         `json:"compatibilityLevel,omitempty"`
	Policy    schema.CompatibilityPolicy `json:"compatibilityPolicy,omitempty"`
	Group     *string                    `json:"compatibilityGroup,omitempty"`
	Validate  *bool                      `json:"validateNewSchemas,omitempty"`
	ConfluentOnlyConfig
}

// ConfluentOnlyConfig holds the settings that only Confluent's registry can set. Karst preserves
// and returns them.
type ConfluentOnlyConfig struct {
	AliasForDEKs     *json.RawMessage `json:"aliasForDeks,omitempty"`
	ValidateFields   *json.RawMessage `json:"validateFields,omitempty"`
	ValidateRules    *json.RawMessage `json:"validateRules,omitempty"`
	DefaultMetadata  *json.RawMessage `json:"defaultMetadata,omitempty"`
	OverrideMetadata *json.RawMessage `json:"overrideMetadata,omitempty"`
	DefaultRuleSet   *json.RawMessage `json:"defaultRuleSet,omitempty"`
	OverrideRuleSet  *json.RawMessage `json:"overrideRuleSet,omitempty"`
}

// withDefaults returns c with its unset fields filled in from other.
func (c Config) withDefaults(other Config) Config {
	f, o := c.ConfluentOnlyConfig, other.ConfluentOnlyConfig
	return Config{
		cmp.Or(c.Alias, other.Alias), cmp.Or(c.Normalize, other.Normalize), cmp.Or(c.Level, other.Level),
		cmp.Or(c.Policy, other.Policy), cmp.Or(c.Group, other.Group), cmp.Or(c.Validate, other.Validate),
		ConfluentOnlyConfig{
			cmp.Or(f.AliasForDEKs, o.AliasForDEKs), cmp.Or(f.ValidateFields, o.ValidateFields),
			cmp.Or(f.ValidateRules, o.ValidateRules),
			cmp.Or(f.DefaultMetadata, o.DefaultMetadata), cmp.Or(f.OverrideMetadata, o.OverrideMetadata),
			cmp.Or(f.DefaultRuleSet, o.DefaultRuleSet), cmp.Or(f.OverrideRuleSet, o.OverrideRuleSet),
		},
	}
}

// without returns c without the settings that have these names in JSON.
func (c Config) without(names []string) (rest Config) {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(EncodeJSON(c), &members) // cannot fail on JSON encoded here
	for _, name := range names {
		delete(members, name)
	}
	_ = json.Unmarshal(EncodeJSON(members), &rest)
	return rest
}

// CompatibilityLevel specifies which versions a new version must be compatible with, and in which
// direction.
type CompatibilityLevel string

// CompatibilityLevels returns all levels, the default first.
func CompatibilityLevels() []CompatibilityLevel {
	return []CompatibilityLevel{"BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"}
}

// Mode specifies which changes a subject accepts.
type Mode string

// The modes. Any other mode that another registry has stored is treated as ModeReadOnly.
const (
	ModeReadWrite Mode = "READWRITE"
	ModeReadOnly  Mode = "READONLY"
	ModeImport    Mode = "IMPORT"
)

// setting returns the CONFIG or MODE record of a subject or context.
func (s *State) setting(keyType, scope string) (subjectValue, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	v, ok := s.mu.settings[key{Type: keyType, Subject: scope}]
	return v, ok
}

// settingScopes returns the scopes from which a subject or context inherits its settings, the most
// specific first.
func settingScopes(subject string) []string {
	return []string{subject, QualifySubject(contextOf(subject), ""), QualifySubject(globalContext, "")}
}

// config returns the effective settings of a subject or context.
func (s *State) config(subject string) Config {
	var c Config
	for _, scope := range settingScopes(subject) {
		v, _ := s.setting(keyConfig, scope)
		c = c.withDefaults(v.Config)
	}
	return c.withDefaults(Config{Level: CompatibilityLevels()[0]})
}

// mode returns the effective mode of a subject or context.
func (s *State) mode(subject string) Mode {
	for _, scope := range settingScopes(subject) {
		if v, _ := s.setting(keyMode, scope); v.Mode != "" {
			return v.Mode
		}
	}
	return ModeReadWrite
}

// resolveAlias returns the subject that a name resolves to. An alias of an alias is not followed.
func (s *State) resolveAlias(subject string) string {
	subject = canonical(subject)
	if v, _ := s.setting(keyConfig, subject); v.Alias != nil && *v.Alias != "" && !isContext(subject) {
		return QualifySubject(contextOf(subject), *v.Alias)
	}
	return subject
}

func (s *State) checkWritable(subject string) error {
	if m := s.mode(subject); m != ModeReadWrite && m != ModeImport {
		return Errorf(CodeNotPermitted, "%s is in %s mode and does not accept changes", describe(subject), m)
	}
	return nil
}

// describe names a subject or context at the start of a message.
func describe(subject string) string {
	switch {
	case subject == "":
		return "The registry"
	case isContext(subject):
		return "Context '" + contextOf(subject) + "'"
	}
	return "Subject '" + subject + "'"
}

// Config returns the settings of a subject or context. If inherited is set, or the subject is "",
// it returns the effective settings, including inherited ones. Every user may read the settings of
// a context.
func (v UserView) Config(subject string, inherited bool) (Config, error) {
	subject = canonical(subject)
	own, err := v.setting(keyConfig, subject, inherited)
	if err == nil && (inherited || subject == "") {
		return v.State.config(subject), nil
	}
	return own.Config, err
}

// Mode returns the mode of a subject or context, by the same rules as Config.
func (v UserView) Mode(subject string, inherited bool) (Mode, error) {
	subject = canonical(subject)
	if _, err := v.setting(keyMode, subject, inherited); err != nil {
		return "", err
	}
	return v.State.mode(subject), nil
}

func (v UserView) setting(keyType, subject string, inherited bool) (subjectValue, error) {
	if !isContext(subject) && !v.mayDescribe(subject) {
		return subjectValue{}, v.deniedError(permissionFor(OperationDescribe, subject))
	}
	own, ok := v.State.setting(keyType, subject)
	switch {
	case ok || inherited || subject == "":
		return own, nil
	case keyType == keyMode:
		return own, Errorf(CodeNoMode, "%s has no mode of its own", describe(subject))
	}
	return own, Errorf(CodeNoConfig, "%s has no settings of its own", describe(subject))
}

func (s *State) setConfig(subject string, c Config, unset []string, principal string) (ChangePlan, error) {
	c.Level, c.Policy = CompatibilityLevel(strings.ToUpper(string(c.Level))), schema.CompatibilityPolicy(strings.ToUpper(string(c.Policy)))
	if c == (Config{}) && len(unset) == 0 {
		return ChangePlan{}, Errorf(CodeInvalidConfig, "The request must set at least one of compatibility, "+
			"compatibilityGroup, compatibilityPolicy, normalize, validateNewSchemas or alias")
	}
	if err := cmp.Or(checkName(subject), checkConfig(subject, c), s.checkWritable(subject)); err != nil {
		return ChangePlan{}, err
	}
	own, _ := s.setting(keyConfig, subject)
	merged := c.withDefaults(own.without(unset))
	if merged == (Config{}) {
		return ChangePlan{Records: s.tombstones(key{Type: keyConfig, Subject: subject})}, nil
	}
	record := subjectRecord(keyConfig, subjectValue{Subject: subject, Config: merged}, principal)
	return ChangePlan{[]Record{record}, ChangeResult{Config: c}}, nil
}

func checkConfig(subject string, c Config) error {
	switch {
	case c.ConfluentOnlyConfig != ConfluentOnlyConfig{}:
		return Errorf(CodeInvalidConfig, "Karst does not support these settings: %.300s", EncodeJSON(c.ConfluentOnlyConfig))
	case c.Level != "" && !slices.Contains(CompatibilityLevels(), c.Level):
		return Errorf(CodeInvalidConfig, "Invalid compatibility level %.100q: it must be one of %v", c.Level, CompatibilityLevels())
	case c.Policy != "" && c.Policy != schema.PolicyStrict && c.Policy != schema.PolicyLenient:
		return Errorf(CodeInvalidConfig, "Invalid compatibility policy %.100q: it must be STRICT or LENIENT", c.Policy)
	case c.Group != nil && len(*c.Group) > maxSubjectBytes:
		return Errorf(CodeInvalidConfig, "The compatibility group is longer than %d bytes", maxSubjectBytes)
	case c.Alias == nil || *c.Alias == "":
		return nil
	case isContext(subject) || isContext(canonical(*c.Alias)):
		return Errorf(CodeInvalidConfig, "An alias must be set on a subject and refer to a subject, not to a "+
			"context or the whole registry")
	}
	return checkName(canonical(*c.Alias))
}

func (s *State) setMode(subject string, m Mode, force bool, principal string) (ChangePlan, error) {
	if err := checkName(subject); err != nil {
		return ChangePlan{}, err
	}
	if m != ModeReadWrite && m != ModeReadOnly && m != ModeImport {
		return ChangePlan{}, Errorf(CodeInvalidMode, "Invalid mode %.100q: it must be READWRITE, READONLY or IMPORT", m)
	}
	if m == ModeImport && !force && s.mode(subject) != ModeImport && len(visibleVersions(s.versionsInScope(subject), false)) > 0 {
		return ChangePlan{}, Errorf(CodeNotPermitted, "%s already has schemas, so IMPORT mode requires force=true",
			describe(subject))
	}
	record := subjectRecord(keyMode, subjectValue{Subject: subject, Mode: m}, principal)
	return ChangePlan{[]Record{record}, ChangeResult{Mode: m}}, nil
}

// deleteSetting returns the records that delete a subject's CONFIG or MODE record. The result holds
// the setting that is removed.
func (s *State) deleteSetting(keyType, subject string) (ChangePlan, error) {
	own, ok := s.setting(keyType, subject)
	if subject == "" {
		own.Config, own.Mode = s.config(""), s.mode("")
	} else if !ok {
		return ChangePlan{}, Errorf(CodeNoSubject, "%s has no %s of its own", describe(subject), strings.ToLower(keyType))
	}
	d := ChangePlan{s.tombstones(key{Type: keyType, Subject: subject}), ChangeResult{Config: own.Config, Mode: own.Mode}}
	if keyType == keyMode {
		return d, nil
	}
	return d, s.checkWritable(subject)
}
