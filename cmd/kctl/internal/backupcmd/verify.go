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
		Name: "verify", Usage: "verify that a backup can be restored, without restoring it", ArgsUsage: "[NAME]",
		Description: cmdline.Describe("Verifies the newest complete backup, or the backup that you specify. Checks "+
			"the backup's catalogs (its lists of objects), and that every object exists and has the expected "+
			"size.\n\n"+
			"Exits with 10 if anything is missing or corrupt.\n\n"+
			"With --from, kctl reads the object store directly, so no cluster is required.",
			"kctl backup verify", "kctl backup verify --deep", "kctl backup verify --all --from file:///mnt/karst"),
		Flags: flags(append(fromFlags(),
			&cli.BoolFlag{Name: "deep", Usage: "also read every batch and verify its checksum"},
			&cli.BoolFlag{Name: "all", Usage: "verify all backups"})...),
		Action: output.Listing(s, verifyColumns(), withBackups(verify)),
	})
}

func verifyColumns() []output.Column[private.Verified] {
	type row = private.Verified
	return []output.Column[row]{
		{Key: "point", Doc: "backup name", Value: func(r row) any { return r.Point.Name }},
		{Key: "time", Doc: "time at which the backup was taken", Value: func(r row) any { return timeOrNull(r.Point.TimeMs) }},
		{
			Key: "state", Doc: "backup state, as in `kctl backup list`",
			Value: func(r row) any { return archiveops.PointState(r.Point) },
		},
		{Key: "objects", Right: true, Doc: "number of objects checked", Value: func(r row) any { return r.Objects }},
		output.SizeColumn("bytes", "SIZE", "size of the records in those objects, in bytes",
			func(r row) int64 { return r.Bytes }),
		{Key: "result", Doc: "result of the verification: intact or damaged", Value: func(r row) any {
			if len(r.Problems) > 0 {
				return "damaged"
			}
			return "intact"
		}},
		notesColumn("problems", "what is missing or corrupt", func(r row) []private.Note { return r.Problems }),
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
			s.Say("backup %s expired or was deleted during verification", p.Name)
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
			Status: exit.Unhealthy, Text: units.Count(damaged, "backup") + " cannot be fully restored",
			Advice: "if the cluster is running, run `kctl backup create` to re-upload missing data from the brokers' " +
				"disks. If that command reports objects that are still missing, recover them from bucket versioning " +
				"or a copy of the bucket. If objects cannot be decrypted, set the correct karst.store.key",
		}
	}
	if !c.Bool("deep") {
		s.Say("all objects exist; use --deep to verify the records too")
	}
	return rows, nil
}

// namesAllDamage reports whether a check has found every object intact that it does not list as
// damaged.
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
		return nil, exit.Usagef("specify either a backup name or --all, not both")
	}
	points, err := from.List(c.Context)
	if err == nil && len(points) == 0 {
		err = &exit.Error{Status: exit.NotFound, Text: "the object store contains no backups"}
	}
	return points, err
}
