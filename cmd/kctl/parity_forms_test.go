package main

import (
	"cmp"
	"fmt"
	"html"
	"io"
	"maps"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// captures returns the first group of each match.
func captures(pattern, text string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

// consoleForms reads the titles of all forms from the console's source, because a page shows some
// of them only in a certain state of the cluster.
func consoleForms(t *testing.T) (titles []string) {
	const titled = `(?:page\.Form\{+\s*(?:Title: )?|\bf\.Title(?:, [\w.]+)* = )([^,}\n]*)`
	files, _ := filepath.Glob("../../internal/console/*.go") // the pattern is valid
	for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		for _, title := range captures(titled, fileText(t, file)) {
			computed, known := computedTitles[filepath.Base(file)+": "+title]
			if !known {
				computed = []string{strings.Trim(title, `"`)}
			}
			titles = append(titles, computed...)
		}
	}
	return titles
}

// changeOutcome is what a frontend (kctl or the console) reports about a change.
type changeOutcome struct {
	rejection        string
	losses, warnings []string
}

// consoleHarness is a harness with a browser for the cluster's console.
type consoleHarness struct {
	harness
	url     string
	browser *http.Client
}

// The two names are equally long, so that sizes are equal too.
const kctlResource, consoleResource = "by-cli", "by-web"

func newBrowser() *http.Client {
	jar, _ := cookiejar.New(nil) // it does not fail
	return &http.Client{Jar: jar}
}

func newConsoleHarness(t *testing.T, bootstrap, console string) consoleHarness {
	return consoleHarness{newHarness(t, bootstrap), "http://" + console, newBrowser()}
}

// startConsoleHarness starts a cluster of three brokers, and logs the browser in.
func startConsoleHarness(t *testing.T) consoleHarness {
	settings := inDirectory(t.TempDir())
	settings["authorizer.class.name"], settings["super.users"] = "karst", "User:ANONYMOUS;User:ops"
	c := karsttest.StartCluster(t, 3, withConsole(withStore(settings)...)...)
	s := newConsoleHarness(t, c.Bootstrap()[0], c.Broker(1).Broker().HTTPAddr())
	source := startSingleBroker(t, karsttest.Topic(kctlResource+"-copy", 1), karsttest.Topic(consoleResource+"-copy", 1))
	s.expect("user create ops --password-file "+s.file("secret"), 0)
	s.submit("/topics", "Log in", "user=ops&password=secret")
	s.expect("topic create other -p 1 -c karst.backup=false", 0)
	for _, name := range []string{kctlResource, consoleResource} {
		s.expect("topic create "+name+" "+name+"-moved --assignments 0:3,1,2", 0)
		s.fillAged(name, 2, 2, 2, 2, 2)
		s.commit(name, name, 1)
		s.commit(name+"-idle", "other", 0)
		s.setShareStartOffset(name+"-jobs", name, 2)
		s.fill(name+"-moved", "v", 3)
		for _, group := range []string{name + "-replays", name + "-skips"} {
			member := s.client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(name+"-moved"), kgo.DisableAutoCommit(),
				kgo.HeartbeatInterval(200*time.Millisecond))
			s.check(member.CommitRecords(t.Context(), member.PollRecords(t.Context(), 1).Records()...))
		}
		s.check(s.transactional(name).ProduceSync(t.Context(), &kgo.Record{Topic: "other"}).FirstErr())
		s.awaitStatus(fmt.Sprintf("mirror create %s --topics %[1]s-copy --from %s", name, source.addr), 0, name)
	}
	return s
}

func (s consoleHarness) read(resp *http.Response, err error) (status int, page string) {
	s.check(err)
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	s.check(err)
	return resp.StatusCode, string(body)
}

// send fills in a form of a page as a browser does: with the hidden values, and the typed ones.
func (s consoleHarness) send(path, page, title, fields string) (status int, _ string) {
	values, err := url.ParseQuery(fields + "&do=" + title + "&token=" + captures(`"token" value="(\w+)"`, page)[0])
	s.check(err)
	for _, form := range captures(`(?s)<form [^>]*aria-label="`+title+`">(.*?)</form>`, page) {
		for _, m := range regexp.MustCompile(`"hidden" name="(\w+)" value="([^"]*)"`).FindAllStringSubmatch(form, -1) {
			values.Add(m[1], html.UnescapeString(m[2]))
		}
	}
	return s.read(s.browser.PostForm(s.url+path, values))
}

func (s consoleHarness) submit(path, title, fields string) (status int, _ string) {
	_, page := s.read(s.browser.Get(s.url + path))
	return s.send(path, page, title, fields)
}

func (s consoleHarness) inConsole(c formCase) (got changeOutcome) {
	own := strings.NewReplacer("@", consoleResource).Replace
	if c.link != "" {
		s.waitUntil(c.page+" links to "+c.link, func() bool {
			_, page := s.read(s.browser.Get(s.url + own(c.page)))
			links := captures(`href="([^"]+)">`+regexp.QuoteMeta(own(c.link))+"<", page)
			if links != nil {
				c.page = html.UnescapeString(links[0])
			}
			return links != nil
		})
	}
	s.waitUntil(c.page+" offers "+c.form, func() bool {
		_, page := s.read(s.browser.Get(s.url + own(c.page)))
		// A form for a live change shows its warning before it is submitted.
		got.warnings = captures("("+regexp.QuoteMeta(groupops.LiveResetWarning)+")", html.UnescapeString(page))
		if c.form == "Apply reset" {
			got.warnings = captures(`(?s)<p class="note warn".*?<span>(.*?)</span>`, stripResourceNames(pageToText(page)))
		}
		return c.rejected || strings.Contains(page, `name="do" value="`+c.form+`"`)
	})
	status, page := s.submit(own(c.page), c.form, own(c.fields))
	find := func(pattern string) []string { return captures(pattern, stripResourceNames(pageToText(page))) }
	if status == http.StatusPreconditionRequired {
		got.losses = find(`<li class="loss">(.*?)</li>`)
		status, page = s.send(own(c.page), page, c.form, "confirm="+captures(`Type (\S+) to confirm`, page)[0])
	}
	if status >= http.StatusBadRequest {
		got.rejection = append(find(`(?s)<p class="note bad".*?<span>(.*?)</span>`), http.StatusText(status))[0]
	}
	for _, notes := range find(`[> ]Note: (.*?)\.</span>`) {
		got.warnings = append(got.warnings, strings.Split(notes, ". Note: ")...)
	}
	return got
}

// argvWithSpaces is argv for a command in which ~ stands for a space within an argument.
func (s consoleHarness) argvWithSpaces(line string) []string {
	argv := s.argv(line)
	for i := range argv {
		argv[i] = strings.ReplaceAll(argv[i], "~", " ")
	}
	return argv
}

func (s consoleHarness) inKctl(c formCase) (got changeOutcome) {
	own := strings.NewReplacer("@", kctlResource).Replace
	line, text, hasFile := strings.Cut(own(c.line), "<")
	if strings.HasPrefix(line, "partition") {
		text = own(`{"partitions":[{"topic":"@-moved","partition":0,"replicas":[` + text + `]}]}`)
	}
	if hasFile {
		line += s.file(text)
	}
	session, _, errOut := clitest.NewSession(own(c.word)+"\n", nil)
	session.InTTY = true
	if err := run(s.Context(), session, s.argvWithSpaces(line)); err != nil {
		got.rejection = stripResourceNames(err.Error())
	}
	errText := stripResourceNames(errOut.String())
	got.losses, got.warnings = captures(`(?m)^  (.*[^:\n])$`, errText), captures(`warning: (.*)`, errText)
	// A cluster that is short of CPU can hold an election at any time. That warning is correct, but
	// is unrelated to the change.
	got.warnings = slices.DeleteFunc(got.warnings, func(w string) bool {
		return strings.Contains(w, "has no controller") || strings.Contains(w, "cannot reach a controller")
	})
	if c.word != "" && strings.Contains(line, "--yes") { // the loss is then a warning
		got.losses, got.warnings = got.warnings, nil
	}
	return got
}

// applyChange makes the change through one frontend. It then waits until what is stored matches
// c.stored.
func (s consoleHarness) applyChange(
	c formCase, name string, frontend func(consoleHarness, formCase) changeOutcome,
) (got changeOutcome, stored string) {
	if c.cluster != nil {
		s = c.cluster(s.T)
	}
	if c.reset != "" {
		s.expect(c.reset, 0)
	}
	read := func() string {
		out, _, _ := execute(s.T, "", s.argvWithSpaces(strings.ReplaceAll(c.shows, "@", name))...)
		return out
	}
	if c.watch != nil {
		read = c.watch(s, name)
	}
	got = frontend(s, c)
	for deadline := time.Now().Add(time.Minute); c.stored != ""; time.Sleep(10 * time.Millisecond) {
		if stored = stripResourceNames(read()); regexp.MustCompile(c.stored).MatchString(stored) {
			break
		}
		if time.Now().After(deadline) {
			s.Fatalf("%+v:\n%s said %q and stored %q", c, name, got, stored)
		}
	}
	return got, stored
}

// pageToText converts the code elements and the times in a page back into the text that kctl
// prints.
func pageToText(page string) string {
	page = regexp.MustCompile(`<time datetime="([^"]*)\.000Z">.*?</time>`).ReplaceAllString(page, "${1}Z")
	return html.UnescapeString(strings.NewReplacer("<code>", "`", "</code>", "`").Replace(page))
}

// stripResourceNames removes what differs between the resources of the two frontends.
func stripResourceNames(text string) string {
	const own = kctlResource + "|" + consoleResource + `|producer \d+|\d+m?s? ago|undelete [\w-]{22}`
	return regexp.MustCompile(own).ReplaceAllString(text, "@")
}

func allFormCases() []formCase {
	return slices.Concat(formCases, ambiguousInputCases, recordCases(), passwordCases(), accessCases(), clusterCases())
}

func TestEveryConsoleFormHasAParityCase(t *testing.T) {
	titles, forms, compared := slices.Collect(maps.Keys(exemptForms)), consoleForms(t), map[string]bool{}
	for _, c := range allFormCases() {
		titles = append(titles, c.form)
		compared[c.form] = compared[c.form] || c.stored != "" && (c.shows != "" || c.watch != nil) && !c.rejected
	}
	for _, title := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(titles, forms)))) {
		if !slices.Contains(forms, title) {
			t.Errorf("the console has no form %q", title)
		} else if compared[title] == (exemptForms[title] != "") {
			t.Errorf("the form %q needs either a case that compares what it stores, or a reason in uncompared", title)
		}
	}
}

func TestConsoleFormsMatchKctlCommands(t *testing.T) {
	testkit.SlowParallel(t)
	s := startConsoleHarness(t)
	for _, c := range allFormCases() {
		if c.before != "" {
			s.expect(strings.ReplaceAll(c.before, "@", kctlResource), 0)
			s.expect(strings.ReplaceAll(c.before, "@", consoleResource), 0)
		}
		web, byWeb := s.applyChange(c, consoleResource, consoleHarness.inConsole)
		cli, byCLI := s.applyChange(c, kctlResource, consoleHarness.inKctl)
		if byWeb != byCLI {
			t.Errorf("%+v:\nconsole stored %s\nkctl stored    %s", c, byWeb, byCLI)
		}
		// kctl puts the subject and Kafka's name of the error before a broker's message.
		alike := strings.HasSuffix(operr.TextWithoutErrorCodes(cli.rejection), web.rejection) &&
			slices.Equal(web.losses, cli.losses) && slices.Equal(web.warnings, cli.warnings)
		all := web.rejection + strings.Join(slices.Concat(web.losses, web.warnings), "\n")
		if !alike || (web.rejection != "") != c.rejected || (cli.rejection != "") != c.rejected ||
			(web.losses != nil) != (c.word != "") || !regexp.MustCompile(cmp.Or(c.want, "^$")).MatchString(all) {
			t.Errorf("%+v:\nconsole %q\nkctl    %q", c, web, cli)
		}
	}
}
