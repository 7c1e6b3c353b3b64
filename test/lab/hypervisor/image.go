package hypervisor

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

//go:embed image.sh
var imageScript string

//go:embed mirror.sh
var mirrorScript string

// Image describes a Debian system with systemd and DHCP, and without package sources, that both LXC and QEMU start.
type Image struct {
	// Repository is the root of the source tree. If it is set, the image has bin/muster-agent with the packaged units.
	Repository string
	// Files maps absolute paths to the contents of further files.
	Files map[string]string
	// Packages are further Debian packages.
	Packages []string
}

const customizeScript = `base=$1 image=$2 work=$3 repository=$4
cp --sparse=always "$base" "$image"
mkdir -p "$work/root" "$work/files"
mount -o loop,nobarrier "$image" "$work/root"
tar -C "$work/files" -c . | tar -C "$work/root" -x --keep-directory-symlink --no-overwrite-dir
# Without KVM, a guest on a busy machine exceeds systemd's time limits.
printf 'DefaultTimeoutStartSec=30min\nDefaultDeviceTimeoutSec=30min\n' >>"$work/root/etc/systemd/system.conf"
if [ -n "$repository" ]; then
	cp "$repository/bin/muster-agent" "$work/root/usr/bin"
	cp "$repository"/deploy/systemd/muster-agent*.service "$work/root/usr/lib/systemd/system"
	systemctl -q --root="$work/root" enable muster-agent
fi
umount "$work/root"`

// Write writes the image to a sparse file in raw format. In the directory Hypervisor.Pool, its name is a value for a
// distribution's setting "image".
func (i Image) Write(ctx context.Context, path string) error {
	base, err := baseImage(ctx, i.Packages)
	if err != nil {
		return err
	}

	work, err := os.MkdirTemp("", "image")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)

	for name, content := range i.Files {
		if err := writeFile(filepath.Join(work, "files", name), content); err != nil {
			return err
		}
	}

	_, err = run(ctx, "unshare", "-m", "sh", "-ec", customizeScript, "sh", base, path, work, i.Repository)
	return err
}

// WriteInstaller writes the files "vmlinuz" and "initrd" of a stand-in for an installer into dir. With the kernel
// parameter installer=URL it gets an address by DHCP, runs the script at URL with busybox and reboots.
func WriteInstaller(ctx context.Context, dir string) error {
	base, err := baseImage(ctx, nil)
	if err != nil {
		return err
	}

	_, err = run(ctx, "sh", "-ec", `mkdir -p "$1"; cp "$0.kernel" "$1/vmlinuz"; cp "$0.initrd" "$1/initrd"`, base, dir)
	return err
}

// DebianMirror returns the directory of a Debian mirror with the suite bookworm, from which Debian's installer installs
// a system on /dev/vda. It has the package hello. mirror.sh says which parts of the installer are stand-ins. Do not
// change the directory.
func DebianMirror(ctx context.Context) (string, error) {
	return cached("mirror", mirrorScript, func(root, path, work string) error {
		_, err := run(ctx, "unshare", "--pid", "--fork", "--mount", "sh", "-c", mirrorScript, "sh", root, path, work)
		return err
	})
}

// baseImage returns the cached image with the packages.
func baseImage(ctx context.Context, packages []string) (string, error) {
	return cached("image", fmt.Sprint(imageScript, packages), func(root, path, work string) error {
		const kernel = `apt-get -q download "$(apt-cache depends "$1" | awk '/Depends:/ { print $2; exit }')"`
		if err := guest.Download(work, kernel, "linux-image-cloud-amd64"); err != nil {
			return err
		}

		_, err := run(ctx, append([]string{"unshare", "-m", "sh", "-c", imageScript, "sh", root, path, work}, packages...)...)
		return err
	})
}

// cached returns the path of an artifact, such as a disk image, that build creates from the guests' root directory.
// build runs once for each root and input, while other processes wait. It receives the root, the path to create, and a
// scratch directory. Before a build, artifacts of the same kind that are older than two days are deleted.
func cached(kind, input string, build func(root, path, work string) error) (string, error) {
	root, err := guest.BaseRoot()
	if err != nil {
		return "", err
	}

	dir, err := cacheDir()
	if err != nil {
		return "", err
	}

	path := fmt.Sprintf("%s/%s-%.6x", dir, kind, sha256.Sum256([]byte(root+input)))
	lock, err := os.Create(path + ".lock")
	if err != nil {
		return "", err
	}
	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("wait for another build of the %s: %w", kind, err)
	}

	if _, err := os.Stat(path); err == nil {
		return path, nil
	}

	older, _ := filepath.Glob(dir + "/" + kind + "-*")
	for _, file := range older {
		if info, err := os.Stat(file); err == nil && time.Since(info.ModTime()) > 48*time.Hour {
			_ = os.RemoveAll(file)
		}
	}

	work, err := os.MkdirTemp("", kind)
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(work)
	return path, build(root, path, work)
}

func cacheDir() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}

	dir := filepath.Join(cache, "muster-hypervisor")
	return dir, os.MkdirAll(dir, 0o755)
}

func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	return os.WriteFile(path, []byte(content), 0o644)
}
