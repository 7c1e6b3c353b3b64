package plan

import (
	"testing"
)

func TestSHA512CryptOfTheSpecification(t *testing.T) {
	t.Parallel()
	const want = "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1"
	if got := sha512Crypt("Hello world!", []byte("saltstring")); got != want {
		t.Errorf("the specification's example: got %s", got)
	}
}
