package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// credentialDirs returns the directories in which systemd keeps the credentials of this service and of the system.
func credentialDirs() []string {
	return append(filepath.SplitList(os.Getenv("CREDENTIALS_DIRECTORY")), "/run/credentials/@system", "/etc/credstore")
}

// findCredential returns the path and content of a systemd credential, or empty strings if there is none. It skips
// empty files, which are mount points left over from earlier credentials.
func findCredential(dirs []string, name string) (path, content string) {
	for _, dir := range dirs {
		path := filepath.Join(dir, name)
		if data, err := os.ReadFile(path); err == nil && len(data) > 0 {
			return path, string(data)
		}
	}

	return "", ""
}

// useCredentials takes the token and the bus address from systemd credentials, unless the flags provide them. It saves
// the bus address in the configuration file, because the hypervisor withdraws the credentials after enrollment.
func (f *runFlags) useCredentials(dirs []string, config string) error {
	if path, _ := findCredential(dirs, "muster.token"); path != "" {
		if _, err := os.Stat(f.tokenFile); err != nil {
			f.tokenFile = path
		}
	}

	_, bus := findCredential(dirs, "muster.bus")
	if len(f.urls) > 0 || bus == "" {
		return nil
	}

	f.urls = strings.Fields(bus)
	if err := saveBus(config, f.urls); err != nil {
		return fmt.Errorf("save the credential muster.bus: %w", err)
	}

	return nil
}

func saveBus(config string, urls []string) error {
	list, err := json.Marshal(urls)
	if err != nil {
		return err
	}

	if err := os.Mkdir(filepath.Dir(config), 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	file, err := os.OpenFile(config, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(file, "\nbus: %s\n", list)
	return errors.Join(err, file.Sync(), file.Close())
}
