package main

// Arguments for scripts/setup-lab.
const (
	setupLab  = "" // without arguments, it installs what most lab tests need
	setupRace = "gcc libc6-dev"
)

// parts returns the parts of CI, followed by the parts of make test-full.
//
// A test belongs to the first part that selects it, so parts that name tests come before parts that take the rest of a
// package or a build tag. Tests without a tag run in make test, unless slowPart selects them. A part of make
// test-full selects them only if they do more with MUSTER_LONG, need something that CI lacks, or are outside the main
// module.
//
// On two cores, make test must finish in 5 minutes, all of .ci/run in 20, and a part of make test-full in 60.
func parts() []part {
	return append(ciParts(), fullParts()...)
}

// slowPart returns the tests that need only Go, but don't fit into make test. Try to make a test cheaper before you
// add it.
func slowPart() part {
	return part{
		name:    "ci-slow",
		summary: "whole installations, failures in clusters, and inputs at their limits",
		inCI:    true,
		tests: []selector{
			// These start many processes.
			untagged("./test/e2e"),
			untagged("./test/guides", "TestPagesShowWhatTheirCommandsPrint"),
			untagged("./test/monitoring", "TestNodeHasTheDocumentedMetrics"),
			untagged("./test/day"),
			untagged("./test/demo", "TestDemo?*"),
			untagged("./agent/resource/git", "Test*Submodule*"),

			// Each of these starts a cluster.
			untagged("./cluster"),

			// These render the whole library for every system.
			untagged("./library", "TestEveryApplicationExpandsOnEachOfItsSystems"),
			untagged("./core/site/check", "TestExamplesAndLibraryHaveNoFindings"),

			// These try every route or command in many ways, or reach a limit.
			untagged("./api", "TestHostileInputOnEveryRoute", "TestRandomPlansMatchWrites", "TestProposedEditsReveal*",
				"TestEachGroupCanDo*", "TestEveryReadCosts*", "TestDeletingManyHosts", "TestDeletionTooLarge*",
				"TestLongLinkChains", "TestNoRouteGoesAroundAGate", "TestEveryWriteIsBoundByItsPlan",
				"TestSmallRequestsDoNotExpand*", "Test*ShareAMemoryLimit", "TestLinksOfAHostShareALimit",
				"TestListEndsWithItsRequest", "TestWriteThatComputes*"),
			untagged("./cmd/muster/internal/cli", "TestLargeSite*", "TestManyFiles*", "TestEvery*HasAnEffect",
				"TestValidateAndTheServer*"),
			untagged("./core/change/orchestrate", "Test*Thousands*", "TestFilesBeyondTheLimitsAreRefused"),
			untagged("./core/change/plan", "TestPreviewFailsWhenItsTemplatesExhaust*"),
			untagged("./fsm/state", "TestHeapDoesNotGrowWithHistory"),
			untagged("./internal/freemarker", "TestEachLimitCutsOff"),
			untagged("./test/costs"),
			untagged("./test/revisions", "TestApproverSeesNewSecretsOfHostsThatThePlanOmits", "Test*AtTheLimit*",
				"TestReferencesOfAHostShareALimit", "TestOperatorsCannotRunTheirOwnCode"),
		},
	}
}

func ciParts() []part {
	return []part{
		slowPart(),
		{
			name:    "ci-race",
			summary: "the core packages under the race detector",
			inCI:    true,
			setup:   []string{setupRace},
			race:    true,
			tests: []selector{
				untagged("./agent"), untagged("./dispatch"), untagged("./dispatch/hub"), untagged("./fsm"),
				untagged("./fsm/state"), untagged("./cluster/storage"), untagged("./cluster/transport"),
				untagged("./cluster", "TestLeaderKilledUnderLoad", "TestLeaderChangesWhenDiskIsStuck", "TestDutiesAreFenced",
					"TestJoiningNodeGetsSnapshot", "TestRestoreKeepsConcurrent*", "TestRemoveAndLeave", "TestReadsAreMonotonic*",
					"TestSmallCommitsOvertakeWaiting*", "TestRPC"),
			},
		},
		{
			name:    "ci-lab",
			summary: "one test with each real component",
			inCI:    true,
			setup:   []string{setupLab},
			tests: []selector{
				lab("./test/demoprovision", "TestEmptyBIOSMachineIsInstalledOnce*"),       // PXE
				lab("./test/deploy", "TestComposeWithRabbitMQ"),                           // Compose
				lab("./test/machine", "TestHostIsInSyncOnlyIfItIs", "TestReadmeSite*"),    // guests
				lab("./test/machine", "TestJourneyThroughHAProxy"),                        // the load balancer
				lab("./test/lab/production", "Test*Fake*", "TestMachineBehind*"),          // its configuration
				lab("./test/machine", "TestBadReleaseIsRolledBack"),                       // systemd
				lab("./test/machine", "TestCertificateForTheExampleOfNginx"),              // certbot and Pebble
				lab("./test/machine", "TestUnhealthyImageIsRolledBack"),                   // Podman
				lab("./test/provisioning", "TestContainerBecomesReadyFollowsPower*"),      // libvirt
				lab("./test/web", "TestGuideLeadsToRepairedDriftWithOne*", "TestModules"), // a browser
				lab("./deploy", "TestApt*"),                                               // apt and GnuPG
				lab("./cmd/muster-agent", "Test*User*", "Test*Owners*"),                   // other accounts
				lab("./dispatch/bus", "TestRabbitMQ"),                                     // RabbitMQ
				load("./test/torture", "TestBriefTorture"),                                // frozen disks, partitions and HAProxy
			},
		},
	}
}

func fullParts() []part {
	return []part{
		{
			name:    "client",
			summary: "ComodIT's published client, whose source is in the directory COMODIT_CLIENT",
			setup:   []string{setupLab, "python3-pycurl python3-future python3-six python3-progressbar"},
			tests: []selector{
				lab("./...", "TestPublishedClient*"),
				lab("./test/provisioning", "TestHypervisorBehindAFirewall*"),
				untagged("./test/e2e", "TestPublishedClient*"),
			},
		},
		{
			name:    "resources",
			summary: "the agent's resource types and package managers, with each system call failing once",
			setup:   []string{setupLab},
			tests:   []selector{lab("./agent/..."), lab("./test/managers")},
		},
		{
			name:    "library",
			summary: "each application of the library, a rolling upgrade, and a host with 10,000 resources",
			setup:   []string{setupLab},
			tests: []selector{
				lab("./test/machine", "TestLibrary*", "TestRollingUpgrade*", "TestStagedSite*",
					"TestThousandsOfResources*"),
			},
		},
		{
			name:    "certificates",
			summary: "certificates from Pebble for nginx and HAProxy: renewals, wrong DNS and several balancers",
			setup:   []string{setupLab},
			tests:   []selector{lab("./test/machine", "TestCertificate*")},
		},
		{
			name:    "containers",
			summary: "Podman containers on guests, and the example site that runs one",
			setup:   []string{setupLab},
			tests:   []selector{lab("./test/machine", "TestContainer*", "TestShop*")},
		},
		{
			name:    "emulated",
			summary: "the agent on a virtual machine that enforces SELinux, and on arm64",
			setup:   []string{setupLab},
			tests:   []selector{lab("./test/machine", "TestSELinux*", "TestARM64*")},
		},
		{
			name:    "ansible",
			summary: "Ansible repositories, run by Muster and by a controller, which must leave the same machines",
			setup:   []string{setupLab},
			tests:   []selector{lab("./test/machine", "TestAnsibleDifferential")},
		},
		{
			name:    "machine",
			summary: "the server and the agent together on guests",
			setup:   []string{setupLab},
			tests:   []selector{lab("./test/machine")},
		},
		{
			name:    "company",
			summary: "examples/company for a simulated year of releases, mistakes and failures",
			setup:   []string{setupLab, "--conda sops"},
			tests:   []selector{lab("./test/company")},
		},
		{
			name:    "guides",
			summary: "the guides that need guests or a hypervisor",
			setup:   []string{setupLab, "--conda sops opentofu"},
			tests:   []selector{lab("./test/guides")},
		},
		{
			name:    "docs",
			summary: "the documentation site's links, search and diagrams",
			setup:   []string{setupLab},
			tests:   []selector{lab("./test/web", "TestDocumentationSite*")},
		},
		{
			name:    "web",
			summary: "the web interface in Chromium",
			setup:   []string{setupLab},
			tests:   []selector{lab("./test/web")},
		},
		{
			name:    "installer",
			summary: "Debian's installer in virtual machines",
			setup:   []string{setupLab},
			tests:   []selector{lab("./test/demoprovision", "TestDebianInstaller*")},
		},
		{
			name:    "boot",
			summary: "virtual machines that boot from images, ISO files and the network, and LXD containers",
			setup:   []string{setupLab, "lxd lxd-client openssh-server", "--conda powershell"},
			tests: []selector{
				lab("./test/demoprovision", "TestDocumentedCommands*", "TestVirtualMachineWithoutAgent*", "TestLXD*",
					"TestEmptyUEFIMachine*", "TestDemoInstallsAnEmptyMachine*", "TestScriptForWindows*",
					"TestExampleSiteServesItsPage*", "TestExamplePlatform*"),
				lab("./test/provisioning", "TestVirtualMachineEnrollsBySeed*", "TestImageOfAVirtualMachine*", "TestSSH*",
					"TestAgentDriverKeepsTheContract*"),
				lab("./test/e2e", "TestUnknownMachineBoots*"),
			},
			emulates: true,
		},
		{
			name:    "provisioning",
			summary: "the drivers for libvirt, EC2 and PXE",
			setup:   []string{setupLab},
			tests: []selector{
				lab("./test/provisioning"), lab("./test/demoprovision"), lab("./test/lab/moto"), lab("./drivers/..."),
			},
		},
		{
			name:    "kubernetes",
			summary: "the Helm chart in a single-node Kubernetes cluster",
			setup: []string{
				"containerd runc containernetworking-plugins tini nftables iproute2 openssl gcc libc6-dev rabbitmq-server",
				"curl jq",
				"--conda helm kubernetes",
			},
			tests: []selector{lab("./test/deploy", "TestKubernetes")},
		},
		{
			name:    "release",
			summary: "two builds of a release, which must be identical",
			setup:   []string{"git jq openssh-client apt-utils gpg gpg-agent gpgv", "--conda release"},
			tests:   []selector{lab("./test/e2e", "TestRelease*")},
		},
		{
			name:    "upgrade",
			summary: "nodes, agents and command lines of the previous release, upgraded to today's source",
			setup:   []string{"git"},
			tests:   []selector{load("./test/torture", "TestUpgrade*", "Test*Versions*")},
		},
		{
			name:    "services",
			summary: "all other lab tests: RabbitMQ, HAProxy, mail, OpenID, S3, SOPS, Prometheus, full disks",
			setup:   []string{setupLab, "zsh fish gh", "--conda osv-scanner sops"},
			tests:   []selector{lab("./..."), untagged("./cmd/muster/internal/cli", "TestCompletionScripts")},
		},
		{
			name:    "race",
			summary: "all cluster tests and the other concurrent packages under the race detector",
			setup:   []string{setupRace},
			race:    true,
			tests: []selector{
				untagged("./api"), untagged("./api/auth"), untagged("./agent/inventory"), untagged("./agent/journal"),
				untagged("./agent/session"), untagged("./agent/sys"), untagged("./cluster/..."),
				untagged("./cmd/muster/internal/serve"), untagged("./dispatch/bus/..."), untagged("./dispatch/provision/..."),
				untagged("./dispatch/schedule"), untagged("./dispatch/session"), untagged("./dispatch/stream"),
				untagged("./dispatch/webhook"), untagged("./dispatch/wire"), untagged("./drivers/..."),
				untagged("./internal/limits"),
			},
		},
		{
			name:    "torture",
			summary: "random failures in clusters and random sequences of changes, each for the duration LONG",
			setup:   []string{setupLab},
			tests: []selector{
				untagged("./agent", "TestRandomEdits*"),
				untagged("./cluster", "TestLinearizableUnderFaults"),
				untagged("./core/...", "TestRandomSequences*", "TestRandomMistakes*"),
				untagged("./test/revisions", "TestRandom*"),
				untagged("./test/convergence"),
				load("./test/torture"),
			},
		},
		{
			name:    "soak",
			summary: "a working day on 500 hosts, repeated for 45 minutes while nodes restart",
			tests:   []selector{load("./test/day")},
		},
		{
			name:    "load",
			summary: "floods, thousands of hosts and hostile clients, and the tests of the benchmarks",
			setup:   []string{setupLab},
			tests: []selector{
				load("./..."),
				untagged("./test/bench/..."),
				untagged("./api", "TestLargestRequestsStayWithinTheMemoryLimit", "TestPlanningWith*MemoryLimit",
					"TestDryRunOfAnActionWithLargeTasks*", "TestHostBeyondTheTaskBudget*"),
				untagged("./test/revisions", "TestHostsWithEqualAdditionsShareAManifest"),
			},
		},
		{
			name:    "timing",
			summary: "tests that compare durations, and so need an otherwise idle machine",
			setup:   []string{setupLab, "etcd-server"},
			tests:   []selector{torture("./...")},
		},
	}
}

func untagged(packages string, names ...string) selector { return selector{"", packages, names} }
func lab(packages string, names ...string) selector      { return selector{"lab", packages, names} }
func load(packages string, names ...string) selector     { return selector{"load", packages, names} }
func torture(packages string, names ...string) selector  { return selector{"torture", packages, names} }
