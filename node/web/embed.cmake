# Writes the definitions for static_files.h.
#   cmake -DFILES=<list of paths> -DOUTPUT=<C file> -P embed.cmake
set(source "#include \"node/web/static_files.h\"\n")
foreach(path ${FILES})
    get_filename_component(name ${path} NAME)
    string(MAKE_C_IDENTIFIER ${name} name)
    file(READ ${path} hex HEX)
    string(REGEX REPLACE "(..)" "0x\\1," bytes "${hex}")
    string(APPEND source "static const uint8_t ${name}[] = {${bytes}};\n"
        "const struct bytes web__${name} = {${name}, sizeof(${name})};\n")
endforeach()
file(WRITE ${OUTPUT} "${source}")
