package main

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
)

func clusterStatusCommand(s *session) *cli.Command {
	cols := nodeColumns("id", "address", "rack", "state", "voter", "leaders", "replicas", "disk", "uptime_ms", "version", "supported_level", "cluster_level")
	return &cli.Command{
		Name:  "status",
		Usage: "show the cluster: its controller, its brokers, its partitions",
		Description: describe("Says what the brokers that answer know. Without a controller that may be old, and it says so. "+
			"During an upgrade it names the brokers that hold the cluster level back. A narrow terminal gets fewer columns; -o wide shows all.",
			"kctl cluster status",
			"kctl cluster status -o json"),
		Flags: flagSet(outputFlags(), clientFlags()),
		Action: func(c *cli.Context) error {
			p, err := newPrinter(s, c)
			if err != nil {
				return err
			}
			if p.format == "schema" {
				return printSchema(p, cols)
			}
			sn, err := s.lookOnce(c)
			if err != nil {
				return err
			}
			if p.format != "table" && p.format != "wide" {
				return printRows(p, cols, sn.rows())
			}
			return sn.print(s, p, cols)
		},
	}
}

// unlimitedWidth is the width of pipes and files: scripts need every column, and each fact on one line.
const unlimitedWidth = 1 << 30

// reportWidth is the width that reports on standard output must fit.
func (s *session) reportWidth() int {
	if !s.outTTY && s.getenv("COLUMNS") == "" {
		return unlimitedWidth
	}
	return s.width()
}

func (sn snapshot) print(s *session, p *printer, cols []column[nodeRow]) error {
	width := s.reportWidth()
	controller := "none"
	if sn.Controller >= 0 {
		controller = fmt.Sprintf("%d (term %d)", sn.Controller, sn.Term)
	}
	fmt.Fprintln(s.out, flow(width, fmt.Sprintf("cluster  %s  (%s)", sn.Name, sn.ClusterID),
		fmt.Sprintf("brokers %d/%d alive", sn.count("alive")+sn.count("draining"), len(sn.Brokers)), "controller "+controller))
	if p.format == "table" {
		cols = fitColumns(cols, sn.rows(), width, "rack", "uptime_ms", "version", "replicas", "disk", "leaders", "voter")
	}
	if err := printRows(p, cols, sn.rows()); err != nil {
		return err
	}
	x := sn.Partitions
	fmt.Fprintln(s.out, flow(width, fmt.Sprint("partitions ", x.Total), fmt.Sprint("leaderless ", x.Leaderless),
		fmt.Sprint("under-replicated ", x.UnderReplicated), fmt.Sprint("under-min-isr ", x.UnderMinISR), fmt.Sprint("moving ", x.Moving)))
	for _, note := range sn.notes() {
		fmt.Fprintln(s.out, wrap("", note, width))
	}
	return nil
}

// flow joins items with three spaces and breaks lines between items only.
func flow(width int, items ...string) string {
	lines := []string{items[0]}
	for _, item := range items[1:] {
		if joined := lines[len(lines)-1] + "   " + item; utf8.RuneCountInString(joined) <= width {
			lines[len(lines)-1] = joined
		} else {
			lines = append(lines, item)
		}
	}
	return strings.Join(lines, "\n")
}

// fitColumns drops the optional columns in the given order until the table fits the width.
func fitColumns[T any](cols []column[T], rows []T, width int, optional ...string) []column[T] {
	for _, key := range optional {
		var table strings.Builder
		_ = printTable(&printer{w: &table}, cols, rows) // a Builder does not fail
		if !slices.ContainsFunc(strings.Split(table.String(), "\n"), func(line string) bool { return utf8.RuneCountInString(line) > width }) {
			break
		}
		cols = slices.DeleteFunc(slices.Clone(cols), func(c column[T]) bool { return c.key == key })
	}
	return cols
}

// notes are sentences about what the table cannot say.
func (sn snapshot) notes() []string {
	level := fmt.Sprint("cluster level ", sn.level())
	if text := sn.levelHeldBack(); text != "" {
		level += "; " + text
	}
	out := []string{level}
	if sn.Controller < 0 {
		out = append(out, fmt.Sprintf("the metadata log has no leader: nothing can be changed, and this is what broker %d last knew (%d of %d voters answer)",
			sn.AnsweredBy, sn.votersHeard(), len(sn.voters())))
	}
	if len(sn.Brokers) == 2 && len(sn.voters()) == 1 {
		out = append(out, "two brokers have one voter: without it metadata cannot be changed. A third broker makes three voters, of which any one may fail")
	}
	for _, a := range sn.diskAilments() {
		out = append(out, a.text)
	}
	return out
}
