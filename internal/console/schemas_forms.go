package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/formats"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/security/acl"
)

const (
	detectType  = "Detect"
	onlyCompare = "only_compare"
	inherit     = "Inherit"
)

// addSchemaForm adds the form that registers or compares a schema. The form is filled in from the
// schema version that the page shows, if any.
func (v schemaRequest) addSchemaForm(from state.Version) {
	var references []string
	for _, r := range from.References {
		references = append(references, schemaops.FormatReference(r))
	}
	f := page.Form{Title: "New version", Button: "Submit", Primary: true, Fields: []page.Field{
		{Name: "schema", Label: "Schema", Type: "textarea", Value: formats.Indent(from.Text)},
		{Name: "type", Label: "Type", Options: []string{detectType, "AVRO", "PROTOBUF", "JSON"}},
		{
			Name: "references", Label: "References", Type: "textarea", Value: strings.Join(references, "\n"),
			Hint: "NAME=SUBJECT:VERSION", Help: "One reference per line. NAME is the type name, import path or $ref " +
				"used in the schema.",
		},
		{Name: onlyCompare, Label: "Only check compatibility, do not register", Type: "checkbox"},
	}}
	if from.Subject == "" {
		f.Title = "Register a schema"
		f.Fields = append([]page.Field{{
			Name: "subject", Label: "Subject", Hint: "orders-value", Help: "The topic name followed by -value or -key.",
		}}, f.Fields...)
	}
	if v.input("do") == f.Title {
		f = v.request.withSubmittedValues(f) // keep the text for editing after a comparison
	}
	subject := cmp.Or(from.Subject, strings.TrimSpace(v.input("subject")))
	v.addAction(f, func() (ops.Change, error) { return v.submitSchema(subject) })
}

func (v schemaRequest) submitSchema(subject string) (ch ops.Change, _ error) {
	if subject == "" {
		return ch, invalid("Subject: a name is required.")
	}
	d := schemaops.SchemaDraft{Subject: subject, Text: v.input("schema")}
	if v.input("type") != detectType {
		d.Type = v.input("type")
	}
	for line := range strings.Lines(v.input("references")) {
		if strings.TrimSpace(line) != "" {
			d.References = append(d.References, line)
		}
	}
	candidate, err := v.registry.ResolveDraft(v.ctx, d)
	if err != nil {
		return ch, err
	}
	draft := state.Version{Subject: subject, Schema: candidate}
	if v.input(onlyCompare) != "" {
		return ch, v.compareSchema(draft)
	}
	var outcome schemaops.RegisterResult
	ch = v.registry.RegisterChange(draft, false, v.ops().Warn, &outcome)
	register, made := ch.Apply, &outcome.Version
	ch.Apply = func(ctx context.Context) error {
		err := register(ctx)
		switch {
		case schemaops.ErrorCode(err) == state.CodeIncompatible: // the comparison shows where
			return cmp.Or(v.compareSchema(draft), err)
		case outcome.New:
			v.setSuccessMessage("Registered version %d of %s with id %d.", made.Version, made.Subject, made.ID)
		default:
			v.setSuccessMessage("Nothing was changed: this schema is already registered as version %d of %s.",
				made.Version, made.Subject)
		}
		v.redirect = subjectURL(made.Subject, made.Version)
		return err
	}
	return ch, nil
}

func (v schemaRequest) compareSchema(draft state.Version) error {
	result, err := v.registry.CheckCompatibility(v.ctx, draft.Subject, 0, draft.Schema)
	if err != nil {
		return toHTTPError(err)
	}
	if latest, err := v.registry.Version(v.ctx, draft.Subject, state.LatestVersion, false); err == nil { // if it has one
		if parsed, err := v.registry.Parse(v.ctx, draft); err == nil { // so that formatting makes no difference
			draft.Text = parsed.Text(schema.TextFormStored)
		}
		draft.Metadata, draft.RuleSet = cmp.Or(draft.Metadata, latest.Metadata), cmp.Or(draft.RuleSet, latest.RuleSet)
		v.AddDiff(fmt.Sprintf("Your changes to version %d", latest.Version), comparedText(latest), comparedText(draft))
	}
	if result.Err() != nil {
		v.SetHeadline(page.ToneBad, "T"+result.Text[1:]+".", result.Reasons...)
		return httpErrorf(http.StatusConflict, "Nothing was registered.")
	}
	tone := page.ToneGood
	if len(result.Warnings) > 0 {
		tone = page.ToneWarn
	}
	v.SetHeadline(tone, "T"+result.Text[1:]+".", result.Warnings...)
	v.Status = http.StatusAccepted
	return nil
}

// showSubjectSettings shows the settings of a subject, or of the whole registry if subject is "",
// and adds the forms that change them.
func (v schemaRequest) showSubjectSettings(subject string) error {
	config, err := v.registry.Settings(v.ctx, subject)
	if err != nil {
		return err
	}
	mode, ownMode, err := v.registry.EffectiveMode(v.ctx, subject)
	if err != nil {
		return err
	}
	// The registry itself inherits nothing.
	field := func(name, label, value string, own bool, options []string) page.Field {
		var shown any = badge(page.ToneInfo, value) // as plain text it would break within the word
		if !own {
			shown, value = page.ValueWithHint{Value: shown, Hint: "inherited"}, inherit
		}
		v.AddTile(label, shown)
		if subject != "" {
			options = append([]string{inherit}, options...)
		}
		return page.Field{Name: name, Label: label, Value: value, Options: options}
	}
	v.addAction(page.Form{
		Title: "Set compatibility", Button: "Save",
		Help: "With BACKWARD, the new schema must be able to read data written with the latest version. With " +
			"FORWARD, the latest version must be able to read data written with the new schema. FULL requires both. " +
			"The TRANSITIVE levels check against all versions. Inherit removes all compatibility settings from the " +
			"subject.",
		Fields: []page.Field{
			field("level", "Compatibility", string(config.Level), config.Own, schemaops.EnumNames(state.CompatibilityLevels())),
			{
				Name: "policy", Label: "Policy", Value: string(config.Policy), Options: schemaops.EnumNames(schemaops.CompatibilityPolicies()),
				Help: "Applies only to JSON Schema. LENIENT allows adding and removing optional properties.",
			},
		},
	}, func() (ops.Change, error) { return v.setCompatibility(subject, config) })
	v.addAction(page.Form{
		Title: "Set mode", Button: "Save",
		Help: "READONLY rejects changes. IMPORT accepts schemas with explicit ids, and is meant for a " +
			"subject or registry that contains no schemas.",
		Fields: []page.Field{
			field("mode", "Mode", string(mode), ownMode, schemaops.EnumNames(schemaops.Modes())),
			{Name: "force", Label: "Allow IMPORT although schemas exist (force=true)", Type: "checkbox"},
		},
	}, func() (ops.Change, error) { return v.setMode(subject, mode, ownMode) })
	return nil
}

func (v schemaRequest) setCompatibility(subject string, now schemaops.Settings) (ch ops.Change, err error) {
	var set state.Config
	policy, badPolicy := schemaops.ParseEnum("policy", v.input("policy"), schemaops.CompatibilityPolicies())
	if policy != now.Policy {
		set.Policy = policy
	}
	reset := v.input("level") == inherit
	if !reset {
		set.Level, err = schemaops.ParseEnum("compatibility", v.input("level"), state.CompatibilityLevels())
	}
	ch = v.registry.ConfigChange(subject, reset, set, &now)
	ch.Confirm = ch.Confirm.Then(ops.ProgressStep(func() {
		v.setSuccessMessage("The compatibility of %s is now %s, with the %s policy.",
			cmp.Or(subject, "the registry"), now.Level, now.Policy)
	}))
	return ch, cmp.Or(badPolicy, err)
}

func (v schemaRequest) setMode(subject string, now state.Mode, own bool) (ch ops.Change, err error) {
	var mode state.Mode
	if v.input("mode") != inherit {
		mode, err = schemaops.ParseEnum("mode", v.input("mode"), schemaops.Modes())
	}
	ch = v.registry.ModeChange(subject, mode, v.input("force") != "", &now, &own)
	ch.Confirm = ch.Confirm.Then(ops.ProgressStep(func() {
		v.setSuccessMessage("The mode of %s is now %s.", cmp.Or(subject, "the registry"), now)
	}))
	return ch, err
}

// addDeletionForms adds the forms that delete a schema version and its subject: a soft deletion
// first, then a permanent one. Each title names the version and the kind of deletion, so a form
// from an older page cannot delete something else.
func (v schemaRequest) addDeletionForms(s state.Version, subjectDeleted bool) {
	offer := func(what string, version int32, permanent bool) {
		title, verb := "Delete "+what, "Deleted"
		if permanent {
			title, verb = title+" permanently", "Permanently deleted"
		}
		f := page.Form{Title: title, Danger: true, Button: reviewButton, Help: schemaops.DeletionWarning(permanent)}
		v.addAction(f, func() (ops.Change, error) {
			if topic := state.TopicOfSubject(s.Subject); topic != "" {
				if err := v.require(acl.Delete, acl.Topic, topic); err != nil {
					return ops.Change{}, err
				}
			}
			d, err := v.registry.PlanDeletion(v.ctx, s.Subject, version, permanent)
			v.redirect = subjectURL(s.Subject, version)
			if permanent {
				v.redirect = "/schemas"
			}
			v.setSuccessMessage("%s %s of %s.", verb, what, s.Subject)
			if version == 0 {
				v.setSuccessMessage("%s %s.", verb, s.Subject)
			}
			return v.registry.DeletionChange(&d), err
		})
	}
	offer(fmt.Sprint("version ", s.Version), s.Version, s.Deleted)
	offer("subject", 0, subjectDeleted)
}
