package kafkatools

import (
	"strings"
	"testing"
)

func FuzzAddScram(f *testing.F) {
	f.Add(`SCRAM-SHA-256=[name="a",password="canary",iterations=4096]`)
	f.Add(`SCRAM-SHA-512=[name=a,salt=c2FsdA==,saltedpassword=canary==]`)
	f.Add(`SCRAM-SHA-512=[name=a,password=b,canary]`)
	f.Fuzz(func(t *testing.T, text string) {
		user, err := parseScramUser(text)
		if err != nil && strings.Contains(err.Error(), "canary") {
			t.Errorf("the error quotes the argument: %v", err)
		}
		if err == nil && (user.Name == "" || len(user.Credentials[0].StoredKey) == 0) {
			t.Errorf("accepted an empty name or key: %+v", user)
		}
	})
}
