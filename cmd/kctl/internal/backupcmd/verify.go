package backupcmd

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/ops/archiveops"
	"github.com/karstlog/karst/protocol/private"
)

func verifyCommand(s *ui.Session) *cli.Command {
	return cmdline.Reports.Command(&cli.Command{
		Name: "verify", Usage: "prove that a backup can be restored, without restoring it", ArgsUsage: "[POINT]",
		Description: cmdline.Describe("Checks the newest complete backup, unless you name one: its catalogs, and that "+
			"every object exists with the expected size. It exits with 10 if something is missing or damaged. With "+
			"--from, kctl reads the object store itself and needs no cluster.",
			"kctl backup verify", "kctl backup verify --deep", "kctl backup verify --all --from file:///mnt/karst"),
		Flags: flags(append(fromFlags(),
			&cli.BoolFlag{Name: "deep", Usage: "also read every batch and check its checksum"},
			&cli.BoolFlag{Name: "all", Usage: "check every backup"})...),
		Action: output.Listing(s, verifyColumns(), withBackups(verify)),
	})
}

func verifyColumns() []output.Column[private.Verified] {
	type row = private.Verified
	return []output.Column[row]{
		{Key: "point", Doc: "its name", Value: func(r row) any { return r.Point.Name }},
		{Key: "time", Doc: "the moment that it restores", Value: func(r row) any { return timeOrNull(r.Point.TimeMs) }},
		{Key: "state", Doc: "as in `kctl backup list`", Value: func(r row) any { return archiveops.PointState(r.Point) }},
		{Key: "objects", Right: true, Doc: "objects that were checked", Value: func(r row) any { return r.Objects }},
		output.SizeColumn("bytes", "SIZE", "bytes of their records", func(r row) int64 { return r.Bytes }),
		{Key: "result", Doc: "intact or damaged", Value: func(r row) any {
			if len(r.Problems) > 0 {
				return "damaged"
			}
			return "intact"
		}},
		notesColumn("problems", "what is missing or damaged", func(r row) []private.Note { return r.Problems }),
	}
}

func verify(s *ui.Session, c *cli.Context, from archiveops.Points) (rows []private.Verified, _ error) {
	points, err := backupsToVerify(c, from)
	if err != nil {
		return nil, err
	}
	damaged, tell := 0, progressPrinter(s)
	for i, p := range points {
		r := private.Verified{Point: p, Problems: []private.Note{{Text: p.Error}}}
		if p.Error == "" {
			q := private.VerifyRequest{Point: p.Name, Deep: c.Bool("deep")}
			if n := len(rows) - 1; n >= 0 && namesAllDamage(rows[n]) { // neighbours share most of their objects
				q.After, q.Damaged = rows[n].Point.Name, rows[n].Damaged
			}
			r, err = archiveops.Verify(c.Context, from, q, func(step archiveops.Progress) {
				step.Step = fmt.Sprintf("verifying backup %d of %d", i+1, len(points))
				tell(step)
			})
		}
		if others := len(rows) + len(points) - i - 1; others > 0 && archiveops.Gone(err) {
			s.Say("the backup %s has expired or was deleted meanwhile", p.Name)
			err = nil
			continue
		}
		printNotes(s, r.Problems)
		if err != nil {
			return rows, err
		}
		rows = append(rows, r)
		if len(r.Problems) > 0 {
			damaged++
		}
	}
	if damaged > 0 {
		return rows, &exit.Error{
			Status: exit.Unhealthy, Text: units.Count(damaged, "backup") + " cannot be restored whole",
			Advice: "a running cluster uploads again what its disks still have: run `kctl backup create`, which names " +
				"what stays lost. Bring that back from the bucket's versions or a copy, or give the right karst.store.key",
		}
	}
	if !c.Bool("deep") {
		s.Say("every object is there; --deep also reads the records")
	}
	return rows, nil
}

// namesAllDamage reports whether a check has found every object intact that it does not list as
// damaged. A broker of an earlier release lists none.
func namesAllDamage(r private.Verified) bool {
	return len(r.Problems) == 0 || len(r.Damaged) > 0 && len(r.Damaged) < private.MaxDamaged
}

// backupsToVerify returns the backups that the command line selects. An entry without a name stands
// for the newest complete backup.
func backupsToVerify(c *cli.Context, from archiveops.Points) ([]private.Point, error) {
	if !c.Bool("all") {
		return []private.Point{{Name: c.Args().First()}}, nil
	}
	if c.NArg() > 0 {
		return nil, exit.Usagef("name a backup or give --all, not both")
	}
	points, err := from.List(c.Context)
	if err == nil && len(points) == 0 {
		err = &exit.Error{Status: exit.NotFound, Text: "the object store has no backups"}
	}
	return points, err
}
