package managedkafka

import "testing"

// The values are those of the example of a presigned URL in Amazon S3's manual.
func TestPresignMatchesAWSExample(t *testing.T) {
	got := presign("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", "examplebucket.s3.amazonaws.com", "/test.txt",
		"UNSIGNED-PAYLOAD", map[string]string{
			"X-Amz-Algorithm": "AWS4-HMAC-SHA256", "X-Amz-Date": "20130524T000000Z", "X-Amz-Expires": "86400",
			"X-Amz-Credential": "AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request", "X-Amz-SignedHeaders": "host",
		})
	if got != "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404" {
		t.Error(got)
	}
}
