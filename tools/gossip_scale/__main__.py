from tools.arguments import run_program
from tools.gossip_scale.measurements import command_line, main

run_program(main, command_line())
