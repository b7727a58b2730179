package console

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema/formats"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/humanize"
)

// schemaRoutes lists the pages of the section Schemas. The registry checks the user's
// permissions.
func schemaRoutes() []route {
	return []route{
		{"/schemas", "Schemas", false, schemaPage(subjectsPage)},
		{"/schemas/subject", "Schemas", false, schemaPage(subjectPage)},
	}
}

// schemaRequest is a request for a page about schemas, with a registry client that has the user's
// permissions.
type schemaRequest struct {
	*request
	registry *schemaops.Client
}

func schemaPage(show func(schemaRequest) error) func(*request) error {
	return func(v *request) error {
		v.Live = false
		return toHTTPError(show(schemaRequest{v, schemaops.New(v.ops())}))
	}
}

func subjectURL(subject string, version int32) string {
	if version <= 0 {
		return urlByID("/schemas/subject", subject)
	}
	return fmt.Sprint(urlByID("/schemas/subject", subject), "&version=", version)
}

func subjectsPage(v schemaRequest) error {
	if v.param("id") != "" && !v.posted() {
		err := v.redirectToSchemaByID()
		if err == nil {
			return nil
		}
		v.AddNote(page.ToneWarn, page.Truncate(err.Error(), 1000))
	}
	names, err := v.registry.Subjects(v.ctx, state.Filter{Prefix: state.AllContexts})
	if err != nil {
		return err
	}
	deleted, err := v.registry.Subjects(v.ctx, state.Filter{Prefix: state.AllContexts, DeletedOnly: true})
	if err != nil {
		return err
	}
	v.Command = "kctl schema list"
	v.AddTile("Subjects", len(names))
	v.addSchemaForm(state.Version{})
	v.warnIfIncomplete(v.showSubjectSettings(""))
	v.warnOfUnownedTopic()
	v.subjectsTable("Subjects", names, false).Empty = "No schemas are registered yet. Serializers can register " +
		"schemas at /registry on this port."
	if len(deleted) > 0 {
		v.subjectsTable("Deleted subjects", deleted, true)
	}
	return nil
}

// redirectToSchemaByID redirects to the subject and version that a schema id belongs to.
func (v schemaRequest) redirectToSchemaByID() error {
	id, err := requiredNumber[int32]("Schema id", v.param("id"))
	if err != nil {
		return err
	}
	hint := v.param("subject")
	if topic := v.param("topic"); topic != "" {
		hint = topic + "-value"
	}
	found, err := v.registry.SchemaByID(v.ctx, id, hint)
	if err == nil {
		v.redirect = subjectURL(found.Subject, found.Version)
	}
	return err
}

func (v schemaRequest) warnOfUnownedTopic() {
	if !v.mayDescribeCluster() { // the denial would be audited
		return
	}
	if t, err := v.registry.DescribeRegistryTopic(v.ctx); err == nil && t.Exists && !t.Owned {
		v.AddNote(page.ToneInfo, fmt.Sprintf("Schemas cannot be changed here, because another registry or a mirror writes "+
			"to topic %s. After that registry or mirror has stopped, run: kctl schema adopt", t.Name))
	}
}

// subjectsTable adds a table of subjects. It asks the registry for details only of the rows that
// are shown, because a registry may have many thousands of subjects.
func (v schemaRequest) subjectsTable(title string, names []string, deleted bool) *page.Table {
	rows := make([][]any, len(names))
	for i, name := range names {
		rows[i] = []any{link(name, subjectURL(name, 0))}
	}
	nameOf := func(row []any) string { return row[0].(page.Link).Value.(string) }
	latest := map[string]state.Version{}
	column := func(cell func(state.Version) any) func([]any) any {
		return func(row []any) any {
			name := nameOf(row)
			if _, asked := latest[name]; !asked {
				found, _ := v.registry.Version(v.ctx, name, state.LatestVersion, deleted) // shown as unknown
				found.Schema = state.Schema{Type: found.Type}
				latest[name] = found
			}
			if latest[name].ID == 0 {
				return -1
			}
			return cell(latest[name])
		}
	}
	t := v.AddTable(title, "Subject", rows)
	t.AddColumn("Type", column(func(s state.Version) any { return string(s.Type) }))
	t.AddColumn("Latest version", column(func(s state.Version) any { return page.ID(s.Version) }))
	t.AddColumn("Id", column(func(s state.Version) any { return page.ID(s.ID) }))
	t.AddColumn("Compatibility", func(row []any) any {
		config, err := v.registry.Config(v.ctx, nameOf(row), true)
		if err != nil {
			return -1
		}
		return string(config.Level)
	})
	return t
}

func subjectPage(v schemaRequest) error {
	subject := v.idParam()
	number, badNumber := schemaops.ParseVersion(v.param("version"))
	against, badAgainst := schemaops.ParseVersion(v.param("against"))
	if err := cmp.Or(badNumber, badAgainst); err != nil {
		return err
	} else if subject == "" {
		return invalid("The URL does not specify a subject.")
	}
	all, live, err := v.registry.AllAndLiveVersions(v.ctx, subject)
	if schemaops.ErrorCode(err) == state.CodeNoSubject { // it can have settings before its first version
		v.Title = subject
		v.AddNote(page.ToneInfo, "This subject has no versions.")
		v.addSchemaForm(state.Version{Subject: subject})
		return v.showSubjectSettings(subject)
	} else if err != nil {
		return err
	}
	shown, err := v.registry.Version(v.ctx, subject, cmp.Or(number, state.LatestVersion), number > 0 || len(live) == 0)
	if err != nil {
		return err
	}
	shown.Deleted = !slices.Contains(live, shown.Version)
	v.Title, v.Command = shown.Subject, getCommand(shown)
	v.versionTiles(shown)
	if first, err := v.registry.Version(v.ctx, subject, slices.Min(append(all, shown.Version)), true); err == nil {
		v.Subject = digest(first.ID) // after a permanent deletion, a subject begins again with version 1
	}
	v.addSchemaForm(shown)
	v.warnIfIncomplete(v.showSubjectSettings(shown.Subject))
	v.addDeletionForms(shown, len(live) == 0)
	peers := live // compatibility is checked against these
	if shown.Deleted {
		peers = all
	}
	if i := slices.Index(peers, shown.Version); against == 0 && i > 0 {
		against = peers[i-1]
	}
	if against != 0 {
		v.warnIfIncomplete(v.showChanges(shown, against))
	}
	v.AddCodeBlock(fmt.Sprint("Version ", shown.Version), formats.Indent(shown.Text)).Key = "schema"
	v.warnIfIncomplete(v.showReferences(shown))
	v.versionsTable(shown, all, live)
	return nil
}

func getCommand(s state.Version) string {
	if strings.ContainsFunc(s.Subject, func(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError }) ||
		strings.HasPrefix(s.Subject, "-") || s.Deleted {
		return fmt.Sprint("kctl schema get --guid ", s.GUID)
	}
	return humanize.Command("kctl schema get %s --version %d", s.Subject, s.Version)
}

func (v schemaRequest) versionTiles(s state.Version) {
	v.AddTile("Version", page.ID(s.Version))
	v.AddTile("Id", page.ID(s.ID))
	v.AddTile("Type", string(s.Type))
	for _, suffix := range []string{"-key", "-value"} {
		topic, ok := strings.CutSuffix(s.Subject, suffix)
		if _, exists := v.Image().Topic(topic); ok && exists && v.seesTopic(topic) {
			v.AddTile("Topic", topicLink(topic))
		}
	}
	if s.Deleted {
		v.AddNote(page.ToneWarn, "This version is deleted. "+schemaops.DeletionWarning(false))
	}
}

// comparedText returns the text by which two versions of a schema are compared: the schema, then
// its references, metadata and rules. Commas at the ends of lines are left out, or a field
// would count as changed when another is added after it.
func comparedText(s state.Version) string {
	text := formats.Indent(s.Text)
	for _, r := range s.References {
		text += "\nreference " + schemaops.FormatReference(r)
	}
	if s.Metadata != nil {
		text += "\nmetadata " + formats.Indent(string(state.EncodeJSON(s.Metadata)))
	}
	if s.RuleSet != nil {
		text += "\nrules " + formats.Indent(string(state.EncodeJSON(s.RuleSet)))
	}
	return strings.ReplaceAll(text, ",\n", "\n")
}

func (v schemaRequest) showChanges(s state.Version, against int32) error {
	other, err := v.registry.Version(v.ctx, s.Subject, against, true)
	if err == nil {
		title := fmt.Sprintf("Changes from version %d to %d", other.Version, s.Version)
		v.AddDiff(title, comparedText(other), comparedText(s)).Key = "changes"
	}
	return err
}

func (v schemaRequest) showReferences(s state.Version) error {
	var uses, users [][]any
	for _, r := range s.References {
		address := subjectURL(schemaops.QualifySubject(s.Subject, r.Subject), r.Version)
		uses = append(uses, []any{r.Name, link(r.Subject, address), page.ID(r.Version)})
	}
	tableIfAny(v.request, "References", "Name, Subject, Version", uses)
	ids, err := v.registry.ReferencedBy(v.ctx, s, false)
	for _, id := range ids {
		address := fmt.Sprint("/schemas?id=", id, "&subject=", url.QueryEscape(s.Subject))
		users = append(users, []any{link(page.ID(id), address)})
	}
	tableIfAny(v.request, "Referenced by", "Schema id", users)
	if s.Metadata != nil {
		v.AddCodeBlock("Metadata", formats.Indent(string(state.EncodeJSON(s.Metadata))))
	}
	if s.RuleSet != nil {
		v.AddCodeBlock("Rules", formats.Indent(string(state.EncodeJSON(s.RuleSet))))
	}
	return err
}

func (v schemaRequest) versionsTable(shown state.Version, all, live []int32) {
	var rows [][]any
	for _, n := range slices.Backward(all) {
		status := badge(page.ToneGood, "live")
		if _, ok := slices.BinarySearch(live, n); !ok {
			status = badge(page.ToneWarn, "deleted")
		}
		rows = append(rows, []any{link(page.ID(n), subjectURL(shown.Subject, n)), status})
	}
	numberOf := func(row []any) int32 { return int32(row[0].(page.Link).Value.(page.ID)) }
	t := v.AddTable("Versions", "Version, State", rows)
	t.AddColumn("Id", func(row []any) any {
		s, err := v.registry.Version(v.ctx, shown.Subject, numberOf(row), true)
		if err != nil {
			return -1
		}
		return page.ID(s.ID)
	})
	t.AddColumn("Compare", func(row []any) any {
		if numberOf(row) == shown.Version {
			return "shown"
		}
		return link(fmt.Sprint("with version ", shown.Version),
			subjectURL(shown.Subject, shown.Version)+"&against="+strconv.Itoa(int(numberOf(row))))
	})
}
