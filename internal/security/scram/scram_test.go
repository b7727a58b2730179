package scram

import (
	"encoding/base64"
	"testing"
)

// The example of RFC 7677, section 3.
func TestServerSignatureMatchesRFC7677(t *testing.T) {
	const nonce, salt = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0", "W22ZaJ0SNY7soEsUEjb6gQ=="
	raw, _ := base64.StdEncoding.DecodeString(salt)
	c, err := DeriveCredential(SHA256, "pencil", raw, 4096)
	if err != nil {
		t.Fatal(err)
	}
	signature := SHA256.HMAC(c.ServerKey, []byte("n=user,r="+nonce[:20]+",r="+nonce+",s="+salt+",i=4096,c=biws,r="+nonce))
	if got := base64.StdEncoding.EncodeToString(signature); got != "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=" {
		t.Error(got)
	}
	if !c.Matches("pencil") || c.Matches("Pencil") || (Credential{}).Matches("") {
		t.Error("Matches gives a wrong answer")
	}
}

func TestTokenPasswordMatchesKafka(t *testing.T) {
	const want = "FbFZUVODRFV4qioJQ4T/ivW1y8hZ0oMbz3jrsXxf07NZ5pPsIHancjh4pjRmaWVGyQuOOST17CoxMfxil/iCBg=="
	if got := TokenPassword("token-secret", "ploBvfNRRm2scCaQkJnnlA"); got != want {
		t.Error(got)
	}
}
