description: Machines of muster dev --simulate, which stands in for any unknown driver
driver: {className: example.Simulated}
