"""What is measured in the VM that counts instructions, in one boot of it."""

from bench import fast_path, forged_syns, ipvs_tool, program, throughput


def main() -> None:
    """Print the rows of all."""
    program.main()
    ipvs_tool.main()
    throughput.main()
    fast_path.main()
    forged_syns.main()


if __name__ == "__main__":
    main()
