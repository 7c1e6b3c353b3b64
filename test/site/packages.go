package site

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
)

// Pack builds deb and rpm packages of the programs into the directory out. It works like make packages, but compresses
// less. A program is assumed to be for this processor, unless its name has a suffix such as -linux-arm64.
func Pack(ctx context.Context, repository, version, out string, programs ...string) error {
	bin, err := os.MkdirTemp("", "pack")
	if err != nil {
		return err
	}
	defer os.RemoveAll(bin)

	for _, path := range programs {
		name := filepath.Base(path)
		if name == "muster" || name == "muster-agent" {
			name += "-linux-" + runtime.GOARCH
		}

		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}

		if err := os.WriteFile(filepath.Join(bin, name), data, 0o755); err != nil {
			return err
		}
	}

	cmd := exec.CommandContext(ctx, filepath.Join(repository, "deploy", "build-packages"), version, bin, out)
	cmd.Env = append(os.Environ(), "FAST=1")
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the packages: %w\n%s", err, text)
	}

	return nil
}
