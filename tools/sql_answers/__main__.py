from tools.arguments import run_program
from tools.sql_answers.comparison import command_line, main

run_program(main, command_line())
