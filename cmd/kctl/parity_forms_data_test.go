package main

// These commands print what the forms of topics, groups and schemas store.
const (
	keyValues = " -o go={{.key}}={{.value}}"
	layout    = " -o go={{.partition}}:{{.replicas|len}}"
	committed = " -o go={{.topic}}:{{.partition}}={{.offset}}"
)

// ambiguousInputCases submit input that is easy to misparse to the forms for topics, settings,
// groups and schemas. In a command, ~ represents a space within an argument.
var ambiguousInputCases = []formCase{
	{
		form: "Create topic", page: "/topics",
		fields: "topic= @-odd &partitions=2&replicas=2&min-isr=5&retention=2 weeks&settings=segment.bytes = 1.5 GiB",
		line:   "topic create @-odd -p 2 -r 2 -c min.insync.replicas=5 -c retention.ms=2~weeks -c segment.bytes=1.5~GiB",
		want:   "exceeds the replication factor of 2",
		shows:  "config get topic @-odd retention.ms segment.bytes" + keyValues, stored: `(?s)=1209600000.*=1610612736`,
	},
	{
		form: "Change retention", page: "/topic?name=@-odd", fields: "retention=1 Year",
		line:  "topic alter @-odd -c retention.ms=1~Year",
		shows: "config get topic @-odd retention.ms" + keyValues, stored: "=31536000000",
	},
	{
		form: "Change retention", page: "/topic?name=@-odd", fields: "retention=2 months",
		line: "topic alter @-odd -c retention.ms=2~months", want: "or a duration with the unit", rejected: true,
	},
	{
		form: "Change setting", page: "/topic/settings?name=@-odd", fields: "setting=retention.ms&value=forever",
		line:  "topic alter @-odd -c retention.ms=forever",
		shows: "config get topic @-odd retention.ms" + keyValues, stored: "=-1",
	},
	{
		form: "Change setting", page: "/topic/settings?name=@-odd", fields: "setting=min.insync.replicas&value=3",
		line: "topic alter @-odd -c min.insync.replicas=3", want: "exceeds the replication factor of 2",
	},
	{
		form: "Change retention", page: "/topic?name=@-table", fields: "retention=1 day 12 hours",
		before: "topic create @-table -p 1 -c cleanup.policy=compact",
		line:   "topic alter @-table -c retention.ms=1~day~12~hours", want: "has no effect",
		shows: "config get topic @-table retention.ms" + keyValues, stored: "=129600000",
	},
	{
		form: "Delete topic", page: "/topic?name=@-odd",
		before: "config set broker default karst.topic.protected=" + kctlResource + "-odd," + consoleResource + "-odd",
		line:   "topic delete @-odd", want: "protected", rejected: true,
	},
	{
		form: "Delete topic", page: "/topic?name=__consumer_offsets", line: "topic delete __consumer_offsets",
		want: "internal", rejected: true,
	},
	{
		form: "Delete group", page: "/group?name=@-replays", line: "group delete @-replays", want: "with members",
		rejected: true,
	},
	{
		form: "Apply reset", page: "/group/reset?name=@-part&to=offset&at=99",
		before: "group reset @-part --topic @-odd:1 --topic @-moved --to start --allow-new-topics --yes",
		line:   "group reset @-part --to 99 --yes", want: "^skipped 1 partition",
		shows: "group export @-part" + committed, stored: "@-moved:0=3",
	},
	{
		form: "Apply reset", page: "/group/reset?name=@-part&topic=@-moved&to=time&at=2024-01-08+9:30&zone=Asia/Tokyo",
		line:  "group reset @-part --topic @-moved --to 2024-01-08~9:30~Asia/Tokyo --yes",
		shows: "group export @-part" + committed, stored: "@-moved:0=0",
	},
	{
		form: "Apply reset", page: "/group/reset?name=@-part&topic=@-odd&to=oldest",
		line: "group reset @-part --topic @-odd --to start --yes", want: "no committed offset", rejected: true,
	},
	{
		form: "Apply reset", page: "/group/reset?name=@-part&topic=@-odd&to=oldest&new=1",
		line:  "group reset @-part --topic @-odd --to start --allow-new-topics --yes",
		shows: "group export @-part" + committed, stored: "@-odd:0=0",
	},
	{
		form: "Set mode", page: "/schemas/subject?name=@-full", fields: "mode=IMPORT&force=1",
		before: "schema config @-full --compatibility NONE", line: "schema mode @-full --set IMPORT --force",
		shows: "schema mode @-full -o json", stored: "IMPORT",
	},
}

// recordCases produce records, delete their topic and restore it.
func recordCases() []formCase {
	const (
		messages = "/topic/messages?name=@-log"
		records  = " --start start --exit -f %p:%o|%k{json}|%v{json}|%v{hex}|%h{%k=%v;}\\n"
		log      = "consume @-log" + records
	)
	return []formCase{
		{ // A browser sends a line break as CRLF.
			form: "Produce", page: messages, fields: "key=+ü+1&value=+a%0D%0Ab+&headers=h=x=y%0D%0Ah=",
			before: "topic create @-log -p 7",
			line:   "produce @-log -k ~ü~1 -H h=x=y -H h= --input raw --file < a\nb ",
			shows:  log, stored: `^\d:0\|" ü 1"\|.*\|20610a6220\|h=x=y;h=;\n$`,
		},
		{
			form: "Produce", page: messages, fields: "partition=6&kind=hex&value=00FF0d0a",
			line:  "produce @-log -p 6 --value-enc hex --file <00FF0d0a",
			shows: log + " -p 6", stored: `\|null\|.*\|00ff0d0a\|\n$`,
		},
		{
			form: "Register a schema", page: "/schemas", fields: `subject=@-log-value&schema=["null","long"]`,
			line: `schema register @-log-value <["null","long"]`,
		},
		{
			form: "Produce", page: messages, fields: `partition=6&value_schema=latest&value={"long":+9007199254740993}`,
			line:  `produce @-log -p 6 --value-schema latest --file <{"long": 9007199254740993}`,
			shows: log + " -p 6", stored: `028280808080808020\|\n$`,
		},
		{
			form: "Produce", page: "/topic/messages?name=@-table", fields: "key=k&value=",
			line:  "produce @-table -k k --input jsonl --file <" + `{"value":""}`,
			shows: "consume @-table" + records, stored: `^0:0\|"k"\|""\|\|\n$`,
		},
		{
			form: "Produce", page: "/topic/messages?name=@-table", fields: "key=k&kind=null (tombstone)",
			line:  "produce @-table -k k --tombstone",
			shows: "consume @-table" + records, stored: `0:1\|"k"\|null\|\|\n$`,
		},
		{
			form: "Delete topic", page: "/topic?name=@-twin", before: "config set broker default karst.delete.grace=1d",
			line: "topic delete @-twin", want: "can restore the records", word: "@-twin",
		},
		{
			form: "Restore topic", page: "/topics/deleted", link: "@-log", fields: "as=@/log",
			before: "topic delete @-log --yes", line: "topic undelete @-log --as @/log --yes", want: "@/log", rejected: true,
		},
		{
			form: "Restore topic", page: "/topics/deleted", link: "@-log", before: "topic create @-log -p 1",
			line: "topic undelete @-log --yes", want: "already exists", rejected: true,
		},
		{
			form: "Restore topic", page: "/topics/deleted", link: "@-log", fields: "as=@-Log.2&partial=on",
			line:  "topic undelete @-log --as @-Log.2 --partial --yes",
			shows: "consume @-Log.2 -p 6" + records, stored: `00ff0d0a\|\n.*028280808080808020\|\n$`,
		},
	}
}
