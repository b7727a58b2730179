package main

import (
	"crypto/x509"
	"fmt"
	"hash/crc32"
	"net"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestProduceWritesNoTombstoneForMissingValue(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1, "cleanup.policy", "compact"))
	jsonl := "produce t --input jsonl --file " + w.file(`{"key":"k"}`)
	csv := "produce t --input csv --file " + w.file("key\nk\n")
	w.expect(jsonl, exit.Usage, `line 1.*"value": null`)
	w.expect(csv, exit.Usage, "no value column")
	w.expect("produce t -k k --input jsonl --file "+w.file("{}"), exit.Usage, "the value is missing")
	w.assertRecordCount("t", 0)
	w.expect(jsonl+" --tombstone", 0, "1 record")
	w.expect(csv+" --tombstone", 0, "1 record")
	w.expect("produce t -k k --file "+w.file("v"), 0)
	w.expect("produce t --input jsonl --file "+w.file(`{"key":"k","value":null}`), 0, "1 record", "!warning")
	w.expect(`produce t --parse %k:%v\n --file `+w.file("k:\n"), 0, "warning.*tombstone")

	w.commit("g", "t", 0)
	w.expect("group reset g --to @-6M", exit.Usage, "180d for months")
	w.expect("config get broker 1 node.id broker.id log.dirs", 0, `node.id +1 `, `broker.id +1 `, `log.dirs +\S+/log `)
}

func TestSchemaTimeFieldsParseLikeTimestampColumn(t *testing.T) {
	testkit.SlowParallel(t)
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.expect("schema register t-value --type avro -f "+w.file(`{"type":"record","name":"Visit","fields":[
		{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
		{"name":"note","type":[{"type":"long","logicalType":"timestamp-millis"},"string"]}]}`), 0)
	const produce = "produce t --value-schema latest --file "
	w.expect(produce+w.file(`{"at": "2024-03-05 14:07:09.123+01", "note": "2024-03-05"}`), 0)
	w.expect("consume t -s start --exit --decode -o value", 0, `"at":1709644029123,"note":"2024-03-05"`)
	w.expect(produce+w.file("[\n  {\n    \"at\": 1\n  }\n]\n"), exit.Usage, "each value on a single line")
}

func TestMirrorAcceptsCertificateWithOnlyACommonName(t *testing.T) {
	testkit.SlowParallel(t)
	ca := certstest.NewCA("ca")
	leaf := ca.Issue("localhost", func(c *x509.Certificate) { c.IPAddresses = nil })
	trusted := certstest.WriteTempFile(t, ca.CertPEM)
	source := startSecured(t, t.TempDir(), "listeners=PLAINTEXT://127.0.0.1:0,SSL://localhost:0",
		"ssl.keystore.location="+certstest.WriteTempFile(t, leaf.KeyPEM+leaf.CertPEM), "ssl.client.auth=requested")
	_, port, _ := net.SplitHostPort(source.broker.Addr("SSL"))
	from := harness{T: t, addr: "localhost:" + port}
	from.config = from.file("security.protocol=SSL\nssl.truststore.location=" + trusted)
	from.expect("topic create t", 0)
	from.expect("produce t --gen keys=1 --repeat 3", 0)
	from.expect("check cert --warn 1h --crit 1m", 0)
	from.expect("config set broker 1 listener.name.ssl.ssl.truststore.location=", exit.Usage, "any CA")

	if t.Failed() {
		return
	}
	w := startSingleBroker(t)
	w.waitUntil("the mirror exists", func() bool { // the cluster's level may still rise
		_, _, status := execute(t, "", w.argv("mirror create m --from "+from.addr+" --mirror-config "+from.config)...)
		return status == 0
	})
	w.waitUntil("the records are copied", func() bool {
		out, _, _ := execute(t, "", w.argv("consume t -s start --exit -o jsonl")...)
		return strings.Count(out, "\n") == 3
	})
}

func TestTombstoneIsWrittenToPartitionsThatHoldItsKey(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 6), karsttest.Topic("java", 6))
	w.expect("config set broker default log.cleanup.policy=compact --yes", 0)
	var asKcat strings.Builder
	for i := range 30 {
		key := fmt.Sprint("u", i)
		fmt.Fprintf(&asKcat, "%d:%s:v\n", crc32.ChecksumIEEE([]byte(key))%6, key)
	}
	filled, value := ` --parse %p:%k:%v\n --file `+w.file(asKcat.String()), " --file "+w.file("v")
	w.expect("produce java"+filled, 0, "warning.*ignored without --keep-partitions", "!(?s)warning.*warning")
	w.expect("produce java -k u1 --tombstone", 0, "1 record", "!warning")
	w.expect("produce t --keep-partitions"+filled, 0, "!warning")
	testkit.Eventually(t, "a look that is in time", func() bool {
		_, errText, _ := execute(t, "v", "produce", "t", "-k", "u1", "-b", w.addr)
		return strings.Contains(errText,
			"was written to partition 4, but records with the same key also exist in partition 2; use -p")
	})
	w.expect("produce t -k u1 -p 0 -X partitioner=consistent"+value, 0, "partitioner has no effect")
	w.expect("produce t -k u1 --tombstone -p 1", exit.PreconditionFailed, "nothing was erased for 1 key")
	w.expect("produce t -k u1 --tombstone -p 0", 0, "1 record", "warning: records in another partition .* remain")
	w.expect("produce t --print -k u1 --tombstone", 0, "2 records", `"partition":2`, `"partition":4`, "!warning")
	w.expect("produce t -k u1 --tombstone", 0, "1 record", "!warning") // the others have their tombstones
}

func TestProduceReportsRecordsWrittenBeforeAnError(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	large := w.file("a\n\n" + strings.Repeat("x", 2<<20) + "\nb\nc\n")
	w.expect(`produce t --parse %v\n --file `+large, exit.Failed, `record 2 \(line 3\)`, "up to and including record 1\n")
	w.assertRecordCount("t", 1)
}

func TestQuotaForGroupPrincipalWarns(t *testing.T) {
	w := startSingleBroker(t)
	w.expect("quota set --user Group:staff produce=1MiB/s", 0, "warning.*quotas cannot be set on Group principals")
	w.expect("quota set --user staff produce=1MiB/s", 0, "!warning")
}
