package main

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// The user's name has the characters that SCRAM must escape.
const specialCharUser, specialCharPassword = "@,a=b", " pä+ss=%20& "

// logIn tries the likely interpretations of specialCharPassword in the console. It returns those
// that are accepted, and the browser of the last successful attempt.
func (s consoleHarness) logIn(user string) (browser *http.Client, accepted []string) {
	browser = newBrowser()
	for _, password := range []string{specialCharPassword, strings.TrimSpace(specialCharPassword)} {
		s.browser = newBrowser()
		fields := url.Values{"user": {user}, "password": {password}}
		if status, _ := s.submit("/topics", "Log in", fields.Encode()); status == http.StatusOK {
			browser, accepted = s.browser, append(accepted, password)
		}
	}
	return browser, accepted
}

// watchAuthentication reports the HTTP status of a session of specialCharUser before and after a
// change, and which passwords work after it.
func watchAuthentication(s consoleHarness, name string) func() string {
	user := strings.ReplaceAll(specialCharUser, "@", name)
	earlier, _ := s.logIn(user)
	before, _ := s.read(earlier.Get(s.url + "/topics"))
	return func() string {
		after, _ := s.read(earlier.Get(s.url + "/topics"))
		_, accepted := s.logIn(user)
		return fmt.Sprintf("session %d then %d, passwords %q", before, after, accepted)
	}
}

// passwordCases change the credentials and the sessions of specialCharUser.
func passwordCases() []formCase {
	const user, ended = "user=User:" + specialCharUser, "session 200 then 401, passwords "
	const spaced, trimmed = `\[" pä\S+ "\]`, `\["pä\S+"\]`
	setPassword := func(before, password, stored string) formCase {
		return formCase{
			form: "Set password", page: "/users", fields: user + "&password=" + url.QueryEscape(password), before: before,
			line: "user set-password User:" + specialCharUser + " --password-file <" + password + "\r\n",
			want: "does not close open connections", watch: watchAuthentication, stored: stored,
		}
	}
	return []formCase{
		setPassword("user create "+specialCharUser+" --generate", specialCharPassword, "passwords "+spaced),
		setPassword("", strings.TrimSpace(specialCharPassword), ended+trimmed),
		{
			form: "Revoke user", page: "/users", fields: user, line: "user revoke User:" + specialCharUser,
			want: "will lose its connections", word: specialCharUser,
			watch: watchAuthentication, stored: ended + trimmed,
		},
		{
			form: "Delete user", page: "/users", fields: user, line: "user delete User:" + specialCharUser,
			want: "no longer", word: specialCharUser, watch: watchAuthentication, stored: ended + `\[\]`,
		},
	}
}

// accessCases submit edge-case input to the forms for users, ACLs, quotas, drains, reassignments
// and backups. They run after formCases.
func accessCases() []formCase {
	const (
		acls   = "acl list --principal @ --principal @-app -o csv"
		quotas = "quota list --user @ -o json"
		moves  = "partition reassign --status @-moved -o go={{.to}},{{.throttle}},{{.stalled}}"
		slowly = "partition reassign --throttle 8KiB --yes"
		read   = "operation=READ&type=TOPIC&principal="
	)
	return []formCase{
		{
			form: "Add ACL", page: "/acls", fields: read + "@&resource=shop-*",
			line:  "acl create --allow @ --op read --topic shop-*",
			shows: acls, stored: "User:@,Allow,Read,Topic,shop-,PREFIXED",
		},
		{
			form: "Add ACL", page: "/acls", fields: read + "user:@&resource=pay-*&pattern=PREFIXED",
			line: "acl create --allow user:@ --op read --topic pay-* --prefix", shows: acls, stored: ",pay-,PREFIXED",
		},
		{
			form: "Add ACL", page: "/acls", fields: read + "+@+&resource=a,+b&host=10.0.0.0/8",
			line: "acl create --allow @ --op read --topic a,b --host 10.0.0.0/8", shows: acls, stored: ",b,LITERAL,10",
		},
		{
			form: "Add ACL", page: "/acls", fields: read + "@&resource=*-orders",
			line: "acl create --allow @ --op read --topic *-orders", want: "only allowed at the end", rejected: true,
		},
		{
			form: "Add ACL", page: "/acls", fields: read + "@&resource=t&host=laptop",
			line: "acl create --allow @ --op read --topic t --host laptop", want: "host names", rejected: true,
		},
		{
			form: "Add ACL", page: "/acls", fields: "principal=@&operation=WRITE&type=GROUP&resource=g",
			line: "acl create --allow @ --op write --group g", want: "none of the specified operations", rejected: true,
		},
		{
			form: "Remove ACL", page: "/acls", fields: read + "@&resource=a,b,pay-*&host=&pattern=LITERAL&exact=",
			line: "acl delete --allow @ --op read --topic a,b,pay-*", want: "pay-", word: "delete",
			shows: acls, stored: `^.*\n.*,shop-,.*\n$`,
		},
		{
			form: "Add user", page: "/users", fields: "user=User:*", line: "user create User:* --generate",
			want: `cannot be named \*`, rejected: true,
		},
		{
			form: "Set password", page: "/users", fields: "user=@&password=p", line: "user set-password @ --generate",
			want: "no user @", rejected: true,
		},
		{
			form: "Add user", page: "/users", fields: "user=@&role=none yet", line: "user create @ --generate",
			want: "will inherit the existing ACL .*shop-", word: "@",
			shows: "user set-password @ --generate --dry-run -o csv", stored: "SCRAM-SHA-512",
		},
		{
			form: "Add user", page: "/users", fields: "user=@-app&role=producer and consumer&topic=x,+y-*&group=g*",
			line:  "acl create --allow @-app --role producer,consumer --topic x,y-* --group g*",
			shows: acls, stored: ",Group,g,PREFIXED",
		},
		{
			form: "Set quota", page: "/quotas", fields: "type=user&entity=User:@&quota=producer_byte_rate&value=0.5MiB/s",
			line: "quota set --user User:@ produce=0.5MiB/s", shows: quotas, stored: "524288",
		},
		{
			form: "Set quota", page: "/quotas", fields: "type=user&entity=+@&quota=request_percentage&value=50%25",
			line: "quota set --user @ request=50%", shows: quotas, stored: "request_percentage",
		},
		{
			form: "Set quota", page: "/quotas", fields: "type=user&entity=@&quota=request_percentage&value=NaN",
			line: "quota set --user @ request=NaN", want: "greater than 0", rejected: true,
		},
		{
			form: "Start restore", page: "/backups/restore?topic=+@&partial=1", line: "backup restore --topic @ --partial",
			shows: "consume @ --start start --exit -f %o,", stored: "4,",
		},
		{
			form: "Drain", page: "/broker?id=3", before: "partition reassign @-moved --to 3 -r 1 --yes --wait",
			reset: "broker drain 3 --undo", line: "broker drain 3 --no-wait", want: "has the only replica of @",
			shows: "broker list 3 -o go={{.state}}", stored: "draining",
		},
		{
			form: "Undrain", page: "/broker?id=3", reset: "broker drain 3 --no-wait", line: "broker drain 3 --undo",
			shows: "broker list 3 -o go={{.state}}", stored: "alive",
		},
		{
			form: "Set throttle", page: "/moves", fields: "rate=1MiB/s", line: "partition reassign --throttle 1MiB/s --yes",
			want: "no reassignment is copying data", rejected: true,
		},
		{ // A reassignment to a draining broker keeps running.
			form: "Move partition", page: "/moves", fields: "topic=@-moved&partition=0&brokers=3,+2&throttle=0.5MiB",
			before: "broker drain 2 --no-wait", line: "partition reassign --throttle 0.5MiB --yes --file <3,2",
			shows: moves, stored: `\[3 2\],524288,broker 2 is draining`,
		},
		{
			form: "Set throttle", page: "/moves", fields: "rate=0.5", before: slowly,
			line: "partition reassign --throttle 0.5 --yes", want: "invalid throttle", rejected: true,
			shows: moves, stored: ",8192,",
		},
		{
			form: "Set throttle", page: "/moves", fields: "rate=+0.75MiB/s", reset: slowly,
			line: "partition reassign --throttle 0.75MiB/s --yes", shows: moves, stored: ",786432,",
		},
		{
			form: "Remove throttle", page: "/moves", reset: slowly, line: "partition reassign --throttle none --yes",
			shows: moves, stored: ",0,",
		},
		{
			form: "Cancel move", page: "/moves", fields: "topic=+@-moved&partition=0",
			line:  "partition reassign --cancel @-moved:0 --yes",
			shows: "partition list @-moved -o go={{.replicas}}", stored: `^\[3\]`,
		},
	}
}
