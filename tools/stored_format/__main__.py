from tools.stored_format.archives import main

main()
