package certs

import (
	"os"
	"testing"
)

func TestAnOldRootWithANegativeSerialNumberIsRead(t *testing.T) {
	for file, want := range map[string]int{"negative.pem": 1, "trust-negative.p12": 2} {
		data, err := os.ReadFile("testdata/" + file)
		if err != nil {
			t.Fatal(err)
		}
		t.Setenv("GODEBUG", "") // as in a program that embeds a broker
		if all, err := ReadCertificates(data, "secret"); len(all) != want {
			t.Errorf("%s: %d certificates, %v", file, len(all), err)
		}
		t.Setenv("GODEBUG", "x509negativeserial=0")
		if _, err := ReadCertificates(data, "secret"); err == nil || IsWrongPassword(err) {
			t.Errorf("%s, against the program's will: %v", file, err)
		}
	}
}
