package doctor

import "github.com/karstlog/karst/ops/health"

// uncheckableItems names what doctor cannot see of the checklist for production. Unlike
// health.NotChecked, these are there at every run, so they fail nothing.
func uncheckableItems(x *machine) (out []health.Finding) {
	add := func(item, unseen, fix string) {
		out = append(out, health.Finding{
			Severity: health.Info, Subject: item, Evidence: "doctor cannot see " + unseen, Fix: fix,
		})
	}
	add("racks", "whether the racks fail independently",
		"make sure that brokers of different racks share no machine, power supply or switch")
	add("disks", "the rate that you plan for",
		"size disks, memory and network with the formulas in docs/production.md")
	if x.dir == "" {
		add("hosts", "the file systems, sync times and limits on open files of other machines",
			"run `kctl doctor --only host --data DIR` on each broker's machine, as the broker's user")
	}
	add("limits", "how much each client needs", "set max.connections, and give clients quotas")
	add("durability", "the settings of producers, or what a power cut may cost you",
		"use acks=all and the short timeouts in docs/production.md, and set karst.durability=fsync on topics that "+
			"must survive a power cut of all brokers")
	add("backups", "whether you could restore without this cluster",
		"keep a copy of karst.store.key elsewhere, and rehearse a restore as in docs/backup.md")
	add("security", "firewalls, the encryption of disks, or who needs which permission",
		"review them, and the output of `kctl acl list`")
	add("alerts", "whether an alert reaches a person",
		"set karst.notify.url, or load the output of `kctl metrics rules` into Prometheus; then stop one broker, "+
			"and wait for the alert")
	return out
}
