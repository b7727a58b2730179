package mirror

import (
	"slices"
	"strings"
	"testing"
)

func TestFiltersMatchWholeNames(t *testing.T) {
	all := []string{"orders", "orders2", "shop.a", "shop.aaa", "shopping", "__x", "__consumer_offsets"}
	for _, c := range []struct{ include, exclude, want string }{
		{"", "__.*", "orders orders2 shop.a shop.aaa shopping"},
		{` shop\..* , orders,`, "", "orders shop.a shop.aaa"},
		{`shop\.a{1,2},shopping|orders`, "orders", "shop.a shopping"},
		{"__.*", "", "__x"},
		{"^$", "", ""},
	} {
		s, err := ParseSettings(map[string]string{TopicsInclude: c.include, TopicsExclude: c.exclude})
		got := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !s.SelectsTopic(name) })
		if strings.Join(got, " ") != c.want || err != nil {
			t.Errorf("%q without %q: %v, %v", c.include, c.exclude, got, err)
		}
	}
	if s, _ := ParseSettings(nil); s.SelectsTopic("__x") || !s.Groups.Match("g") || !s.FollowsLogStart() {
		t.Error("the defaults")
	}
	if s, _ := ParseSettings(map[string]string{PropertiesExclude: "retention.*"}); s.FollowsLogStart() {
		t.Error("the log start follows although retention is local")
	}
}

func TestInvalidSettingsAreReportedByName(t *testing.T) {
	for setting, want := range map[[2]string]string{
		{"topic.include", "a"}:  "did you mean topics.include?",
		{"colour", "red"}:       "valid settings are acls.exclude",
		{TopicsInclude, "*"}:    `topics.include: "*" is not a valid regular expression`,
		{GroupsExclude, "a)(b"}: `groups.exclude: "a)(b" is not`,
	} {
		_, err := ParseSettings(map[string]string{setting[0]: setting[1]})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v", setting, err)
		}
	}
}
