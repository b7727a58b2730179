package main

import "testing"

// formCase is one change, expressed both as a console form and as a kctl command. Each frontend
// (kctl or the console) has its own topic, group, user, mirror and so on, and @ is replaced by
// their name. The cases build on each other.
type formCase struct {
	form, page, fields string
	link               string // the text of the link on the page that leads to the form, if any
	before             string // a command that prepares the case
	reset              string // a command that runs before each frontend, to undo a change that both would see
	line               string // after < comes the content of a file, or the replicas of partition 0
	want               string // a pattern for the error, or for the losses and warnings; "" if there are none
	word               string // the confirmation word that kctl asks for; "" if nothing is lost
	rejected           bool
	// shows is a command that prints what was stored. Its output must match the pattern in stored,
	// and must be the same for both frontends.
	shows, stored string
	// watch replaces shows if no command prints what was stored. It is called before the change, and
	// its result after it.
	watch func(s consoleHarness, name string) func() string
	// cluster starts a separate cluster for each frontend, for a change that affects a whole
	// cluster.
	cluster func(*testing.T) consoleHarness
}

// exemptForms lists the forms that store nothing or have no equivalent in kctl, each with the
// reason.
var exemptForms = map[string]string{
	"Log in":         "it changes nothing in the cluster",
	"Run the checks": "likewise",
	"Resend":         "kctl has no such command",
}

// computedTitles lists the form titles that are not string literals in the console's source.
var computedTitles = map[string][]string{
	"form_actions.go: f.Title":           nil, // the confirmation prompt of another form
	"request.go: title":                  nil, // it chooses what a page shows
	"login.go: loginTitle":               {"Log in"},
	"group_reset.go: title":              {"Reset while running", "Skip while running"},
	"settings.go: changeSetting":         {"Change setting"},
	`mirror_forms.go: c.tab + " mirror"`: {"Pause mirror", "Resume mirror"},
	"schemas_forms.go: title":            {"Delete version 2", "Delete subject", "Delete subject permanently"},
}

var formCases = []formCase{
	{
		form: "Create topic", page: "/topics", fields: "topic=@-new&replicas=3", line: "topic create @-new -r 3",
	},
	{
		form: "Create topic", page: "/topics", fields: "topic=@", line: "topic create @", want: "exists",
		rejected: true,
	},
	{
		form: "Clone topic", page: "/topic?name=@-new", fields: "topic=@-twin", line: "topic create @-twin -r 3",
		shows: "partition list @-twin" + layout, stored: "0:3",
	},
	{
		form: "Add partitions", page: "/topic?name=@-new", fields: "total=9",
		line: "topic add-partitions @-new --to 9", want: "with a key",
		shows: "partition list @-new" + layout, stored: "8:3",
	},
	{
		form: "Add partitions", page: "/topic?name=@-new", fields: "total=2",
		line: "topic add-partitions @-new --to 2", want: "9", rejected: true,
	},
	{form: "Start backup", page: "/backups/create", line: "backup create"},
	{
		form: "Start restore", page: "/backups/restore?topic=@&as=@-back",
		line: "backup restore --topic @ --as @-back",
	},
	{
		form: "Start restore", page: "/backups/restore?topic=@&as=@-new",
		line: "backup restore --topic @ --as @-new", want: "@-new", rejected: true,
	},
	{
		form: "Change retention", page: "/topic?name=@-back", fields: "retention=1 day",
		line: "topic alter @-back -c retention.ms=1d", want: "5 records", word: "@-back",
	},
	{
		form: "Change setting", page: "/topic/settings?name=@-twin", fields: "setting=cleanup.policy&value=compact",
		line: "topic alter @-twin -c cleanup.policy=compact",
	},
	{
		form: "Delete records", page: "/topic?name=@-twin", fields: "partition=0&before=0",
		line: "topic trim @-twin --before-offset 0:0", want: "is compacted", rejected: true,
	},
	{
		form: "Delete records", page: "/topic?name=@", fields: "partition=0&before=9",
		line: "topic trim @ --before-offset 0:9", want: "ends at offset 5", rejected: true,
	},
	{
		form: "Delete records", page: "/topic?name=@", fields: "partition=0&before=3",
		line:  "topic trim @ --before-offset 0:3",
		want:  `offsets 0 to 2.*3 records.*not yet consumed by group @ \(2 records\), group @-jobs \(1 record\)`,
		word:  "@",
		shows: "kafka-get-offsets --topic @ --time -2", stored: "@:0:3",
	},
	{form: "Apply reset", page: "/group/reset?name=@&topic=@&to=oldest", line: "group reset @ --topic @ --to start --yes"},
	{
		form: "Skip this record", page: "/group/skip?name=@&topic=@&partition=0",
		line:  "group reset @ --topic @ --to +1 --yes",
		shows: "group export @" + committed, stored: "@:0=4",
	},
	{
		form: "Reset while running", page: "/group/reset?name=@-replays&to=oldest",
		line: "group reset @-replays --to start --live --yes", want: "may be processed again",
		shows: "group export @-replays" + committed, stored: ":0=0",
	},
	{
		form: "Skip while running", page: "/group/skip?name=@-skips&topic=@-moved&partition=0",
		line: "group reset @-skips --to +1 --live --yes", want: "may be processed again",
		shows: "group export @-skips" + committed, stored: ":0=2",
	},
	{
		form: "Move partition", page: "/moves", fields: "topic=@-moved&partition=0&brokers=1,1",
		line: "partition reassign --yes --file <1,1", want: "broker 1 twice", rejected: true,
	},
	{
		form: "Move partition", page: "/moves", fields: "topic=@-moved&partition=0&brokers=9",
		line: "partition reassign --yes --file <9", want: "Unknown broker id 9", rejected: true,
	},
	{
		form: "Move partition", page: "/moves", fields: "topic=@-moved&partition=0&brokers=3",
		line: "partition reassign @-moved:0 --to 3 -r 1 --yes", want: "from 3 replicas to 1", word: "@-moved",
	},
	{
		form: "Move partition", page: "/moves", fields: "topic=@-moved&partition=0&brokers=3,1,2",
		before: "partition reassign @-moved --to 3 -r 1 --yes --wait", line: "partition reassign @-moved -r 3 --yes",
	},
	{
		form: "Cancel move", page: "/moves", fields: "topic=@&partition=7",
		line: "partition reassign --cancel @:7 --yes", want: "no partition 7", rejected: true,
	},
	{
		form: "Cancel move", page: "/moves", fields: "topic=@-new&partition=0",
		line: "partition reassign --cancel @-new:0 --yes",
	},
	{
		form: "Start rebalance", page: "/moves/rebalance", fields: "copies=0&throttle=1B",
		line: "partition rebalance --throttle 1B --yes", want: "invalid throttle", rejected: true,
	},
	{
		form: "Delete topic", page: "/topic?name=@",
		line: "topic delete @", word: "@",
		want: `2 records.*not yet consumed by group @ \(1 record\), group @-jobs \(2 records\)\n` +
			`@ was last written @; recent producers: "kgo" .*\ngroups of @: @ \(classic, offsets only\), @-jobs`,
		shows: "partition list @", stored: "^$",
	},
	{
		form: "Delete group", page: "/group?name=@-idle", line: "group delete @-idle",
		want: "offsets for 1 partition", word: "@-idle",
		shows: "group export @-idle", stored: "^$",
	},
	{
		form: "Abort transaction", page: "/transaction?name=@", line: "txn abort --txn-id @ --fence",
		want: "will be fenced", word: "@",
		shows: "txn describe @ -o go={{.state}}", stored: "Empty|CompleteAbort",
	},
	{
		form: "Pause mirror", page: "/mirrors/pause?mirror=@", line: "mirror pause @",
		shows: "mirror status @ -o go={{.state}}", stored: "PAUSED",
	},
	{
		form: "Resume mirror", page: "/mirrors/resume?mirror=@", line: "mirror resume @",
		shows: "mirror status @ -o go={{.state}}", stored: "MIRRORING",
	},
	{
		form: "Delete topic", page: "/topic?name=@-copy", line: "topic delete @-copy", want: "will recreate @-copy",
		word: "@-copy",
	},
	{form: "Add user", page: "/users", fields: "user=User:@", line: "user create User:@ --generate"},
	{
		form: "Add user", page: "/users", fields: "user=@", line: "user create @ --generate", want: "exists",
		rejected: true,
	},
	{
		form: "Set password", page: "/users", fields: "user=@&password=p", line: "user set-password @ --generate",
		want: "does not close open connections",
	},
	{
		form: "Revoke user", page: "/users", fields: "user=*", line: "user revoke *", want: "not a single user",
		rejected: true,
	},
	{
		form: "Revoke user", page: "/users", fields: "user=User:@", line: "user revoke User:@",
		want: "^@ will lose its connections", word: "@",
	},
	{form: "Delete user", page: "/users", fields: "user=@", line: "user delete @", want: "no longer", word: "@"},
	{
		form: "Delete user", page: "/users", fields: "user=@", line: "user delete @", want: "no user @",
		rejected: true,
	},
	{
		form: "Add ACL", page: "/acls",
		fields: "principal=Group:@&permission=DENY&operation=READ&type=TOPIC&resource=t",
		line:   "acl create --deny Group:@ --op read --topic t", want: "including Deny ACLs",
	},
	{
		form: "Remove ACL", page: "/acls",
		fields: "principal=Group:@&permission=DENY&operation=READ&type=TOPIC&resource=t",
		line:   "acl delete --deny Group:@", want: "widens access", word: "delete",
	},
	{
		form: "Remove ACL", page: "/acls",
		fields: "principal=Group:@&permission=DENY&operation=READ&type=TOPIC&resource=t",
		line:   "acl delete --deny Group:@", want: "no ACL", rejected: true,
	},
	{
		form: "Set quota", page: "/quotas", fields: "type=user&entity=Group:@&quota=producer_byte_rate&value=9999",
		line: "quota set --user Group:@ producer_byte_rate=9999", want: "quotas cannot be set on Group principals",
	},
	{
		form: "Set quota", page: "/quotas", fields: "type=user&entity=@&quota=producer_byte_rate",
		line: "quota delete --user @", want: "no such quota", rejected: true,
	},
	{
		form: "Register a schema", page: "/schemas", fields: `subject=@&schema="int"`,
		line:  `schema register @ <"int"`,
		shows: "schema get @", stored: "int",
	},
	{
		form: "New version", page: "/schemas/subject?name=@", fields: `schema="long"`,
		line:  `schema register @ <"long"`,
		shows: "schema get @", stored: "long",
	},
	{
		form: "Set compatibility", page: "/schemas/subject?name=@", fields: "level=FULL&policy=STRICT",
		line:  "schema config @ --compatibility FULL",
		shows: "schema config @ -o json", stored: "FULL",
	},
	{
		form: "Set mode", page: "/schemas/subject?name=@", fields: "mode=IMPORT", line: "schema mode @ --set IMPORT",
		want: "(?i)import", rejected: true,
	},
	{
		form: "Delete version 2", page: "/schemas/subject?name=@", line: "schema delete @ --version 2",
		want: "will lose version 2", word: "@",
		shows: "schema get @", stored: "int",
	},
	{
		form: "Delete subject", page: "/schemas/subject?name=@", line: "schema delete @", want: "remain readable",
		word:  "@",
		shows: "schema get @", stored: "^$",
	},
	{
		form: "Delete subject permanently", page: "/schemas/subject?name=@", line: "schema delete @ --permanent",
		want: "never be decoded", word: "@",
		shows: "schema list @ --deleted", stored: "^$",
	},
	{form: "Drain", page: "/broker?id=3", line: "broker drain 3"},
	{form: "Undrain", page: "/broker?id=3", line: "broker drain 3 --undo"},
}
