package posix

import (
	"crypto/sha256"
	"fmt"
	"path"
)

// HiddenPath returns a hidden name in the directory of name, such as /etc/.motd.muster-original, to which it can be
// renamed.
func HiddenPath(name, purpose string) string {
	base := path.Base(name)
	if len(base) > 200 {
		base = fmt.Sprintf("%x", sha256.Sum256([]byte(base)))
	}

	return path.Join(path.Dir(name), "."+base+".muster-"+purpose)
}
