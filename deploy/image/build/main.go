// Build writes the archive of Muster's container image, and prints the image's name. SOURCE_DATE_EPOCH sets the time of
// its files.
package main

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/muster-hq/muster/deploy/image"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "build the image:", err)
		os.Exit(1)
	}
}

// run parses the flags, writes the image's archive, and prints the image's name. It builds the archive in memory first,
// so a failed build leaves no partial file.
func run() error {
	var c image.Config
	flag.StringVar(&c.Version, "version", "dev", "version of Muster, and tag of the image")
	flag.StringVar(&c.Arch, "arch", runtime.GOARCH, "processor that the program is built for")
	flag.StringVar(&c.Muster, "muster", "", "the program, built for Linux")
	flag.StringVar(&c.Agent, "agent", "dist/agent", "directory with the agent's packages")
	flag.StringVar(&c.CAs, "cas", "", "file with the CAs that nodes trust (default: this machine's bundle)")
	out := flag.String("o", "", "archive to write")
	flag.Parse()
	if c.Muster == "" || *out == "" || flag.NArg() > 0 {
		return errors.New("pass -muster and -o, and no arguments")
	}

	seconds, err := strconv.ParseInt(cmp.Or(os.Getenv("SOURCE_DATE_EPOCH"), "0"), 10, 64)
	if err != nil {
		return fmt.Errorf("SOURCE_DATE_EPOCH: %w", err)
	}

	c.Created = time.Unix(seconds, 0)
	var archive bytes.Buffer
	if err := image.Write(&archive, c); err != nil {
		return err
	}

	if err := os.WriteFile(*out, archive.Bytes(), 0o644); err != nil {
		return err
	}

	fmt.Println(image.Name(c.Version))
	return nil
}
