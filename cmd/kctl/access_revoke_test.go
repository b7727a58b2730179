package main

import "testing"

func TestRevokingAccessWarnsOfRemainingAccess(t *testing.T) {
	t.Parallel()
	s := startSecured(t, t.TempDir(), "ssl.client.auth=none", "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
		"listener.name.sasl_ssl.plain.sasl.jaas.config="+
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_etl="x";`)
	const nobody, read = "(does not match any user|may not exist)", " --op read --topic payroll"
	s.expect("user create app --password-file "+s.file("old"), 0, "!warning")
	s.expect("user create etl --generate", 0)

	s.expect("user revoke ap", 0, nobody)
	s.expect("user revoke app,etl --dry-run", 0, nobody, "not a list")
	s.expect("user revoke app", 0, "!"+nobody, "still authenticate with its stored password")
	s.expect("acl create --deny ap"+read, 0, nobody)
	s.expect("acl create --deny app --deny * --op write --topic pay*", 0, "!warning")
	s.expect("acl create --deny ANONYMOUS"+read, 0, "!"+nobody, "super.users")
	s.expect("kafka-acls --add --deny-principal User:ap --topic pay*", 0, nobody, "not a wildcard")
	s.expect("kafka-acls --add --deny-principal User:app --topic a,b", 0, "not a valid topic name")
	s.expect("apply --dry-run -f "+s.file(`{users: [{name: new, password: "@`+s.file("x")+`"}], `+
		`acls: [{deny: [new, neww], op: read, topic: t}]}`), 0, `!"User:new" `+nobody, `"User:neww" `+nobody)

	s.expect("acl create --allow app --allow etl --allow *"+read, 0)
	s.expect("acl delete --yes --allow app"+read, 0, "still has access through the ACL Allow User:*")
	s.expect("kafka-acls --remove --force --allow-principal User:etl --operation read --topic payroll", 0, "still has access")
	s.expect("acl delete --yes --allow *"+read, 0, "!warning")

	const alter, kept = "kafka-configs --alter --entity-type users --entity-name app ", "valid password for SCRAM-SHA-256"
	s.expect(alter+"--add-config SCRAM-SHA-512=[password=new]", 0, kept)
	s.expect(alter+"--delete-config SCRAM-SHA-512", 0, kept)
	s.assertAuthenticates("app", "old", true, false)
	s.expect("user set-password app --generate", 0, "kctl user revoke app")
	s.expect(alter+"--delete-config SCRAM-SHA-256", 0, "!"+kept, "still has 2 ACLs", "!still authenticate")
	s.expect("user delete etl --yes", 0, "still authenticate with its password in a JAAS")
}

func TestUserWithoutPasswordMayHaveOtherCredentials(t *testing.T) {
	t.Parallel()
	s := startSecured(t, t.TempDir())
	s.expect("acl create --deny ann --op read --topic t", 0, "!warning")
	s.expect("user revoke ann", 0, "with a new OAuth token issued for exactly this name")
	s.expect("user revoke CN=ann", 0, "with a client certificate .*issued for exactly this name")
}
