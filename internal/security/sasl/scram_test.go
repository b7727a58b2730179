package sasl

import (
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/scram"
)

// authenticateRaw sends two messages with a correct proof of the password "pencil". NONCE stands for
// the nonce of the server's reply, and PROOF for the proof.
func authenticateRaw(t *testing.T, a *Accounts, first, final string) bool {
	exchange := a.StartSCRAM(scram.SHA256)
	reply := exchange(t.Context(), []byte(first))
	if reply.Failure != nil {
		return false
	}
	fields := strings.Split(string(reply.Reply), ",")
	salt := certstest.Must(base64.StdEncoding.DecodeString(fields[1][2:]))
	final = strings.ReplaceAll(final, "NONCE", fields[0][2:])
	unsigned, _, _ := strings.Cut(final, ",p=")
	key := scram.SHA256.HMAC(certstest.Must(pbkdf2.Key(sha256.New, "pencil", salt, 4096, sha256.Size)),
		[]byte("Client Key"))
	signed := strings.SplitN(first, ",", 3)[2] + "," + string(reply.Reply) + "," + unsigned
	subtle.XORBytes(key, key, scram.SHA256.HMAC(scram.SHA256.Sum(key), []byte(signed)))
	return exchange(t.Context(), []byte(strings.ReplaceAll(final, "PROOF", base64.StdEncoding.EncodeToString(key)))).Done
}

func TestSCRAMRejectsMalformedMessages(t *testing.T) {
	a, s := newAccounts()
	s.set("a=b", "pencil", scram.SHA256)
	s.set("grün", "pencil", scram.SHA256)
	const first, final = "n,,n=user,r=abc", "c=biws,r=NONCE,p=PROOF"
	for _, c := range []struct {
		first, final string
		want         bool
	}{
		{first, final, true},
		{"n,,n=a=3Db,r=abc,ext=x=y", "c=biws,r=NONCE,x=1,p=PROOF", true},
		{"n,,n=grün,r=abc", final, true},
		{"n,a=user,n=user,r=abc", "c=bixhPXVzZXIs,r=NONCE,p=PROOF", true},
		{"n,a=user,n=user,r=abc", final, true},
		{first, "c=biws,r=abcNONCE,p=PROOF", true},

		{"n,,n=a=b,r=abc", final, false},
		{"n,,n=user,r=", final, false},
		{"n,,n=user,r=a b", final, false},
		{"n,a=,n=user,r=abc", final, false},
		{"y,,n=user,r=abc", final, false},
		{"n,,m=x,n=user,r=abc", final, false},
		{first + ",m=x", final, false},
		{first + ",junk", final, false},
		{first + ",", final, false},
		{first + ",x=", final, false},
		{first + ",x=\xff", final, false},
		{first, "c=,r=NONCE,p=PROOF", false},
		{first, "c=eSws,r=NONCE,p=PROOF", false},
		{first, "c=!,r=NONCE,p=PROOF", false},
		{first, "c=biws,r=xNONCE,p=PROOF", false},
		{first, "c=biws,r=NONCE,junk,p=PROOF", false},
		{first, final + "\n", false},
	} {
		if got := authenticateRaw(t, a, c.first, c.final); got != c.want {
			t.Errorf("%q, %q: logged in %v", c.first, c.final, got)
		}
	}
}

func TestUnknownUsersAreIndistinguishableFromRealOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // an unknown token is awaited
		shown := func(a *Accounts, name, extension string) string {
			reply := a.StartSCRAM(scram.SHA256)(t.Context(), []byte("n,,n="+name+",r=abc"+extension)).Reply
			_, parameters, _ := strings.Cut(string(reply), ",s=")
			return parameters
		}
		cluster := func(password string) *Accounts { // as kafka-configs.sh makes a user
			a, s := newAccounts()
			s.users["userSCRAM-SHA-256"] = certstest.Must(scram.DeriveCredential(scram.SHA256,
				password, []byte("1kq0vz8w5xg3t7hn2m9c4bdfj6"), 8192))
			return a
		}
		a := cluster("one")
		decoy := shown(a, "nobody", "")
		salt, iterations, _ := strings.Cut(decoy, ",")
		if !regexp.MustCompile(`^[0-9a-z]{26}$`).Match(certstest.Must(base64.StdEncoding.DecodeString(salt))) ||
			iterations != "i=8192" {
			t.Errorf("an unknown user shows %s, and the real one %s", decoy, shown(a, "user", ""))
		}
		for what, differs := range map[string]bool{
			"two brokers disagree":               shown(cluster("one"), "nobody", "") != decoy,
			"two names share a salt":             shown(a, "somebody", "") == decoy,
			"a token of that name has that salt": shown(a, "nobody", ",tokenauth=true") == decoy,
			"the cluster id determines the salt": shown(cluster("two"), "nobody", "") == decoy,
		} {
			if differs {
				t.Error(what)
			}
		}
	})
}
