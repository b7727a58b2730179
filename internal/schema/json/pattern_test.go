package jsonschema

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/schema"
)

// withAllPatterns parses a schema, and gives it a fake clock on which each match takes the given
// time.
func withAllPatterns(t *testing.T, text string, each time.Duration) schema.Schema {
	var now time.Time
	return parse(t, text).(schema.JSONSchema).WithAllPatterns(&schema.RegexTimeBudget{Now: func() time.Time {
		now = now.Add(each)
		return now
	}})
}

func payload(record string) schema.Payload { return schema.Payload{Bytes: []byte(quoted(record))} }

func TestBacktrackingPatternsAreEnforcedOrSkipped(t *testing.T) {
	const notOK = "{'pattern':'^(?!ok)'}"
	for _, c := range [][3]string{ // a schema, a valid record and an invalid one
		{"{'pattern':'^[a-z]{1,1024}$'}", "'abc'", "'123'"},
		{`{'pattern':'^(\\p{L})\\1(?<!x)$'}`, "'éé'", "'xx'"},
		{`{'pattern':'^(?=a)\\w++\\-\\_\\d$'}`, "'ab-_1'", "'ab-_٣'"},
		{"{'not':" + notOK + "}", "'ok'", "'no'"},
		{"{'oneOf':[" + notOK + ",{'maxLength':2}]}", "'ok'", "'no'"},
		{"{'if':" + notOK + ",'then':false}", "'ok'", "'no'"},
		{"{'if':" + notOK + ",'else':false}", "'no'", "'ok'"},
		{"{DRAFT2020,'contains':" + notOK + ",'maxContains':1}", "['ok','no']", "['no','no']"},
		{"{'not':{'patternProperties':{'^(?!ok)':false}}}", "{'no':1}", "{'ok':1}"},
		{"{'allOf':[{'not':{'$ref':'#/a'}},{'not':{'$ref':'#/a'}}],'a':{'items':" + notOK + "}}", "['ok']", "['no']"},
	} {
		skipping, enforcing := parse(t, c[0]), withAllPatterns(t, c[0], 0)
		for i, record := range c[1:] {
			if err := skipping.Validate(payload(record)); err != nil {
				t.Errorf("%s, skipped, for %s: %v", c[0], record, err)
			}
			if err := enforcing.Validate(payload(record)); (err == nil) != (i == 0) {
				t.Errorf("%s for %s: %v", c[0], record, err)
			}
		}
		if s := skipping.(schema.JSONSchema); len(s.UnenforcedRules(false)) != 1 || len(s.UnenforcedRules(true)) != 0 {
			t.Errorf("%s: the notes are %q and %q", c[0], s.UnenforcedRules(false), s.UnenforcedRules(true))
		}
	}
}

func TestUnenforcedRulesAreReportedAndNeverReject(t *testing.T) {
	for rule, name := range map[string]string{
		"{'format':'ipv4'}": "the format 'ipv4'", "{'pattern':'('}": "the pattern '('",
		"{'pattern':'(?=a)[a-z&&[^b]]'}":                     "the pattern",
		"{'pattern':'^[a-z&&[^b]]$'}":                        "the pattern",
		"{'pattern':'^[a[x]]$'}":                             "the pattern",
		"{'pattern':'(?U)x'}":                                "the pattern",
		`{'pattern':'^\\p{IsGreek}+$'}`:                      "the pattern",
		`{'pattern':'[\\P{IsCyrillic}]'}`:                    "the pattern",
		`{'pattern':'\\R'}`:                                  "the pattern",
		`{'pattern':'(?=x)\\Qx\\E'}`:                         "the pattern",
		`{'pattern':'\\P{Alpha}'}`:                           "the pattern",
		`{'pattern':'\\uD83D\\uDE00'}`:                       "the pattern",
		"{'$ref':'http://json-schema.org/draft-07/schema#'}": "the metaschema",
	} {
		s := withAllPatterns(t, "{'oneOf':["+rule+",true],'not':"+rule+"}", 0)
		notes := s.(schema.JSONSchema).UnenforcedRules(true)
		if err := s.Validate(payload("'x'")); err != nil || len(notes) != 1 || !strings.HasPrefix(notes[0], quoted(name)) {
			t.Errorf("%s: %v, with the notes %q", rule, err, notes)
		}
	}
}

func TestDotAndWhitespaceClassesHaveStandardMeaning(t *testing.T) {
	for _, c := range [][3]string{ // a pattern, a text that matches and one that does not
		{`^\\h$`, ` `, `h`},
		{`^\\p{Punct}\\p{Digit}$`, `$1`, `-٣`},
		{`^[\\p{Alpha}_]$`, `Z`, `é`},
		{`^.$`, `😀`, `\r`},
		{`^\\S+$`, `a😀`, `a\u000bb`},
		{`^[^\\s]$`, `a`, `\u000b`},
		{`^[\\S-a]$`, `-`, `\u000b`},
		{`^[\\w-\\s].$`, `\u000ba`, `-\u2028`},
		{`^(?s:.).$`, `\ra`, `a\r`},
		{`^((?s).).$`, `\na`, `a\r`},
		{`^[].[]\\..$`, `].a`, `..\r`},
	} {
		for _, engine := range []string{"", "(?!z)"} {
			text := "{'pattern':'" + engine + c[0] + "'}"
			s, good, bad := withAllPatterns(t, text, 0), payload("'"+c[1]+"'"), payload("'"+c[2]+"'")
			if err := s.Validate(good); err != nil || s.Validate(bad) == nil {
				t.Errorf("%s: %v for %s, and %v for %s", text, err, c[1], s.Validate(bad), c[2])
			}
			upgraded := parse(t, text)
			notes := upgraded.(schema.JSONSchema).UnenforcedRules(false)
			if err := upgraded.Validate(bad); err != nil || len(notes) != 1 {
				t.Errorf("%s after an upgrade: %v, with the notes %q", text, err, notes)
			}
		}
	}
}

func TestKeywordsIgnoredByDraftAreReported(t *testing.T) {
	for keyword, rest := range map[string]string{
		"dependentRequired": "{'a':['b']}", "unevaluatedProperties": "false", "prefixItems": "[false]",
		"$dynamicRef": "'#/a'", "maxLength": "1,'$ref':'#/a','title':'t'",
	} {
		members := "'a':{},'" + keyword + "':" + rest + "}"
		notes := parse(t, "{"+members).(schema.JSONSchema).UnenforcedRules(true)
		later := parse(t, "{DRAFT2020,"+members).(schema.JSONSchema).UnenforcedRules(true)
		if len(notes) != 1 || !strings.Contains(notes[0], keyword+", which draft 7") || len(later) != 0 {
			t.Errorf("%s: the notes are %q, and with a later draft %q", keyword, notes, later)
		}
	}
}

func TestBacktrackingIsBounded(t *testing.T) {
	s := withAllPatterns(t, "{'not':{'pattern':'^(?=a)(a|aa)+$'}}", 0)
	wantError(t, "one match", s.Validate(payload("'"+strings.Repeat("a", 90)+"!'")), "takes too long")
	for each, rejected := range map[time.Duration]bool{10 * time.Microsecond: false, time.Millisecond: true} {
		s := withAllPatterns(t, "{'pattern':'(?=a)'}", each)
		var err error
		for i := 0; err == nil && i < 2000; i++ {
			err = s.Validate(payload("'a'"))
		}
		if (err != nil) != rejected {
			t.Errorf("many matches of %v: %v", each, err)
		}
	}
}
