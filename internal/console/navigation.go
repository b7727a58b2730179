package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/security/acl"
)

// menu lists the sections that the user may open.
func menu(v *request) (groups []page.MenuGroup) {
	all, operator := routes(), v.mayDescribeCluster()
	for _, names := range [][]string{
		{"", "Overview"},
		{"Data", "Topics", "Groups", "Schemas", "Transactions", "Clients"},
		{"Cluster", "Brokers", "Events", "Quorum", "Storage", "Moves", "Backups", "Mirrors"},
		{"Admin", "Config", "Security", "Doctor"},
	} {
		group := page.MenuGroup{Title: names[0]}
		for _, name := range names[1:] {
			i := slices.IndexFunc(all, func(rt route) bool { return rt.section == name })
			if i >= 0 && (operator || !all[i].cluster) {
				group.Sections = append(group.Sections, link(name, all[i].path))
			}
		}
		if len(group.Sections) > 0 {
			groups = append(groups, group)
		}
	}
	return groups
}

// autoRefreshes reports whether the browser refreshes a page automatically. Pages are not refreshed
// if they are expensive (they read records, compute a plan, query every broker or list the object
// store), or if only their user's actions change them.
func autoRefreshes(path string) bool {
	return !slices.Contains([]string{
		"/topic/messages", "/topic/record", "/topic/settings", "/group/reset", "/config", "/doctor", "/jump",
		"/moves/rebalance", "/backups", "/users", "/acls", "/quotas",
		"/group/skip", "/backups/create", "/backups/restore", "/mirrors/pause", "/mirrors/resume",
	}, path)
}

func localBrokerVersion(v *request) string {
	for _, b := range v.view.Brokers {
		if b.ID == v.ID && b.Node != nil && b.Node.Version != "unknown" {
			return b.Node.Version
		}
	}
	return ""
}

const maxMatches = 12

// jumpPage finds pages, topics, groups and brokers by a part of their name. It lists exact matches
// first, then matches at the start of a name, and shorter names before longer ones.
func jumpPage(v *request) error {
	v.addQueryForm("Find", page.Field{Name: "q", Label: "Name", Type: "search", Hint: "topic, group, broker or page"})
	type match struct {
		name, kind string
		at         int
		link       func(string) page.Link
	}
	var found []match
	wanted := strings.ToLower(strings.TrimSpace(v.param("q")))
	try := func(name, kind string, link func(string) page.Link) {
		if at := strings.Index(strings.ToLower(name), wanted); at >= 0 {
			found = append(found, match{name, kind, min(at, 1), link})
		}
	}
	for _, t := range v.view.Topics {
		if (wanted != "" || !t.Internal) && v.seesTopic(t.Name) {
			try(t.Name, "topic", topicLink)
		}
	}
	for _, g := range v.view.Groups {
		if v.may(acl.Describe, acl.Group, g.ID) {
			try(g.ID, "group", groupLink)
		}
	}
	for _, group := range v.Menu {
		for _, section := range group.Sections {
			try(page.ExportText(section), "page", func(string) page.Link { return section })
		}
	}
	for _, b := range v.view.Brokers {
		if v.mayDescribeCluster() {
			try(fmt.Sprint("Broker ", b.ID), "broker", func(name string) page.Link { return link(name, brokerURL(b.ID)) })
		}
	}
	if wanted != "" {
		slices.SortStableFunc(found, func(a, b match) int { return cmp.Or(a.at-b.at, len(a.name)-len(b.name)) })
	}
	var rows [][]any
	for _, m := range found[:min(len(found), maxMatches)] {
		to := m.link(m.name)
		rows = append(rows, []any{link(page.EscapeControlChars(page.Truncate(m.name, 200)), to.Href), m.kind, to.Href})
	}
	t := v.AddTable("Matches", "Name, Kind, Address", rows)
	t.HideColumns("Address")
	t.Empty = "Nothing matches."
	return nil
}
