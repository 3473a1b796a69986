import typer

from tools.sql_answers.comparison import main

typer.run(main)
