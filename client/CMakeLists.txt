skv_room(NAME client EXCEPT "^examples/"
    USES base proto rpc)
include(install/install.cmake)
include(python/install.cmake)
