package guest

import (
	"fmt"
	"os"
	"path/filepath"
)

// listPackages fetches Debian's package lists and builds apt's cache of them, which takes longer than most downloads.
const listPackages = `apt-get -q update; apt-cache gencaches`

// Download runs a shell script that downloads packages with apt, and copies the packages to dir. The script receives
// args, and runs in apt's cache directory on an overlay of the guests' root, so the host's apt is not affected. It is
// an error if the script downloads nothing.
func Download(dir, script string, args ...string) error {
	base, err := BaseRoot()
	if err != nil {
		return err
	}

	return download(base, dir, script, args...)
}

// download is Download for the Debian release in the root directory base.
func download(base, dir, script string, args ...string) error {
	lower, err := withLayer(base, "lists", listPackages)
	if err != nil {
		return err
	}

	work, err := os.MkdirTemp("", "download")
	if err != nil {
		return err
	}

	defer os.RemoveAll(work)

	const archives = "/var/cache/apt/archives"

	// The mirror may have replaced a package since the lists were fetched.
	script = "cd " + archives + "; get() { " + script + `; }; get "$@" || { apt-get -q update; get "$@"; }`
	upper, err := runOnOverlay(work, lower, script, args...)
	if err != nil {
		return fmt.Errorf("download %v: %w", args, err)
	}

	debs, _ := filepath.Glob(upper + archives + "/*.deb") // the pattern is valid
	if len(debs) == 0 {
		return fmt.Errorf("download %v: no package was downloaded", args)
	}

	for _, deb := range debs {
		if err := copyFile(deb, filepath.Join(dir, filepath.Base(deb)), 0o644); err != nil {
			return err
		}
	}

	return nil
}
